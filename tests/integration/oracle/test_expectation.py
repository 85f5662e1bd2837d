"""The oracle rejects what a correct registry cannot do, and accepts what it can."""

import pytest

from tests.integration.oracle.expectation import Expectation
from tests.integration.oracle.operations import NOT_FOUND, OK, Deregister, Read, Register
from tests.integration.oracle.stories import SECOND_A, A, B


@pytest.fixture
def expectation() -> Expectation:
    """The expectation of a service for which all nodes hold the instance `a`."""
    expectation = Expectation()
    expectation.on_response(Register(A), OK)
    expectation.on_agreement((A,))
    return expectation


def test_an_acknowledged_write_leaves_one_possibility(expectation: Expectation) -> None:
    expectation.on_response(Deregister("a"), OK)
    assert expectation.possible == {()}
    assert expectation.responses(Read("a")) == [NOT_FOUND]


def test_an_indeterminate_write_may_land_after_a_later_one(expectation: Expectation) -> None:
    expectation.on_indeterminate(Deregister("a"))
    expectation.on_response(Register(SECOND_A), OK)
    assert expectation.possible == {(SECOND_A,), ()}


def test_an_indeterminate_write_that_was_read_has_happened(expectation: Expectation) -> None:
    expectation.on_indeterminate(Deregister("a"))
    expectation.on_response(Read("a"), NOT_FOUND)
    assert expectation.possible == {()}


def test_an_indeterminate_write_may_not_land_after_the_nodes_have_agreed(expectation: Expectation) -> None:
    expectation.on_indeterminate(Deregister("a"))
    expectation.on_agreement((A,))
    assert expectation.possible == {(A,)}


@pytest.mark.parametrize(
    ("seen", "wrong"),
    [
        pytest.param([None, (A,), ()], [], id="in order"),
        pytest.param([(A,), (), (A,), ()], ["a"], id="deleted data returns for a while"),
        pytest.param([(A,), (B,)], ["b"], id="never written"),
    ],
)
def test_a_node_may_only_move_forward(expectation: Expectation, seen: list, wrong: list[str]) -> None:
    expectation.on_response(Deregister("a"), OK)
    assert expectation.out_of_order(seen) == wrong
