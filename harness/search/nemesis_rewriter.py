"""Rewrites a test's `cluster.nemesis()` block as direct fault calls, such as `cluster.partition(...)`.

The rewrite works on the test's syntax tree. A `FaultScript` determines which faults are injected, and how
many iterations of the block's loop and how much waiting go between them.
"""

import ast
import copy
from collections.abc import Iterator
from contextlib import suppress
from itertools import product
from typing import NamedTuple, cast

from cutheal.harness.faults.catalog import AddNode, AtLogLine, LosePower, UpgradeNode
from cutheal.harness.faults.model import Fault, NodeFault
from cutheal.harness.search.cut_nesting import CodeStep, nest_cuts
from cutheal.harness.search.failure_signature import CRASH_ERRORS, FailureSignature
from cutheal.harness.search.fault_script import FaultScript, WorkloadSize
from cutheal.harness.search.role_steps import RoleSteps
from cutheal.harness.search.syntax_trees import (
    CannotRewrite,
    called_method,
    find_function,
    parse_expression,
    parse_statements,
    statement_at,
    stripped_copy,
    to_source,
)

READY_WITHIN_S = 200
"""How long a generated test waits for restarted nodes, in scaled seconds."""


class NemesisRewriter:
    """Generates variants of one test function, each of which follows a fault script.

    Attributes:
        module: The syntax tree of the test's file.
        has_loop: Whether the block's body loops over the nemesis. Otherwise the body runs once.
        has_empty_body: Whether the block's body is just `pass`, because background clients do the work.
        workload_size: The number of clients and keys that the test's `WorkloadPlan` names.
        clients_name: The variable in `with cluster.check(...) as clients`, if there is one.

    Raises:
        CannotRewrite: The function does not have exactly one nemesis block that can be replaced.

    """

    def __init__(self, source: str, function_name: str) -> None:
        self.module = ast.parse(source)
        self._function = find_function(self.module, function_name)
        blocks = [block for node in ast.walk(self._function) if (block := _as_nemesis_block(node))]
        if len(blocks) != 1:
            raise CannotRewrite(
                f"{function_name} contains {len(blocks)} `with cluster.nemesis()` blocks; "
                "only a test with exactly one can be rewritten"
            )
        statement, item, call = blocks[0]
        self._cluster_name = ast.unparse(call.func).removesuffix(".nemesis")
        self._upgrade_keywords = [keyword for keyword in call.keywords if keyword.arg == "upgrade_to"]
        self._target_keywords = [keyword for keyword in call.keywords if keyword.arg == "nodes"]
        self._other_items = [other for other in statement.items if other is not item]
        self._body = statement.body
        self._loop = _find_loop(statement, item)
        self.has_loop = self._loop is not None
        self.has_empty_body = all(isinstance(node, ast.Pass) for node in self._body)
        self.workload_size = _workload_size(self._function)
        self.clients_name = _clients_name(self._function)

    def rewrite(self, script: FaultScript) -> ast.FunctionDef:
        """Return the test function with direct calls in place of its nemesis block."""
        function = stripped_copy(self._function)
        if script.node_count:
            _set_node_count(function, script.node_count)
        _limit_workload(function, script.workload_size)
        _ReplaceNemesisBlock(self._replacement(script)).visit(function)
        return function

    def with_schedule(self, variable: str) -> ast.FunctionDef:
        """Return the test function with a nemesis block that plays the schedule in a variable."""
        function = stripped_copy(self._function)
        for node in ast.walk(function):
            if block := _as_nemesis_block(node):
                block.call.args = []
                block.call.keywords = [ast.keyword("schedule", parse_expression(variable))]
                block.call.keywords += copy.deepcopy(self._target_keywords + self._upgrade_keywords)
        return function

    def equivalent_signatures(self, original: FailureSignature, script: FaultScript) -> set[FailureSignature]:
        """Return the signatures that a failure can have once the nemesis block is replaced by a script."""
        signatures = {original}
        if original.error_type in CRASH_ERRORS:
            # Whichever call comes next reports a crash, and a script has other calls than the nemesis block.
            source = to_source(self.rewrite(script))
            statements = {statement_at(source, line + 1) for line in range(source.count("\n") + 1)}
            return signatures | {FailureSignature(*pair) for pair in product(CRASH_ERRORS, statements)}
        try:
            tree = ast.parse(original.statement)
        except SyntaxError:  # This is the head of a compound statement, which has no loop variable.
            return signatures
        for round_number in range(script.total_rounds):
            statement = to_source(self._unrolled(tree, round_number))
            signatures.add(FailureSignature(original.error_type, statement))
        return signatures

    def _replacement(self, script: FaultScript) -> list[ast.stmt]:
        """Return the statements that replace the nemesis block."""
        statements = nest_cuts(list(self._steps(script)))
        if any(_restarts_a_node(script.faults[index].fault) for index in script.events):
            # The nemesis does not wait for the nodes to agree either. That they never do may be the bug.
            wait = f"{self._cluster_name}.wait_ready(within_s={READY_WITHIN_S}, converged=False)"
            statements += parse_statements(wait)
        if script.repetitions > 1:
            counter = parse_expression(f"range({script.repetitions})")
            statements = [ast.For(ast.Name("_", ast.Store()), counter, statements, orelse=[])]
        if self._loop is not None:
            position = self._body.index(self._loop)
            before_loop = copy.deepcopy(self._body[:position])
            after_loop = copy.deepcopy(self._body[position + 1 :])
            statements = before_loop + statements + after_loop
        if not self._other_items:
            return statements
        return [ast.With(items=copy.deepcopy(self._other_items), body=statements or [ast.Pass()])]

    def _steps(self, script: FaultScript) -> Iterator[CodeStep]:
        """Yield the phases of a script, alternating with the starts and ends of its faults."""
        names = {node.id for node in ast.walk(self._function) if isinstance(node, ast.Name)}
        roles = RoleSteps(self._cluster_name, script.nodes[: script.node_count or None], names, script.group)
        yield CodeStep(self._phase_statements(script, 0))
        for position, index in enumerate(script.events):
            if index in script.events[:position]:
                yield self._end_step(roles.end(index, script.faults[index].fault), index, roles)
            else:
                assignments, fault = roles.start(index, script.faults[index])
                yield CodeStep(assignments)
                yield self._start_step(fault, index, roles)
            yield CodeStep(self._phase_statements(script, position + 1))

    def _start_step(self, fault: Fault, index: int, roles: RoleSteps) -> CodeStep:
        source = roles.finish(_start_source(fault, self._cluster_name, index), fault)
        if fault.ends_with is None:
            return CodeStep(cut=index, call=source)
        return CodeStep(parse_statements(source))

    def _end_step(self, fault: Fault, index: int, roles: RoleSteps) -> CodeStep:
        if fault.ends_with is None:
            return CodeStep(cut=index)
        if not fault.ends_with:
            return CodeStep(())
        if isinstance(fault, UpgradeNode):
            if not self._upgrade_keywords:
                raise CannotRewrite("the nemesis block does not name its new program with `upgrade_to=`")
            program = ast.unparse(self._upgrade_keywords[0].value)
            source = f"{self._cluster_name}[{fault.node!r}].restart(program={program})"
        else:
            source = _end_source(fault, self._cluster_name, index)
        return CodeStep(parse_statements(roles.finish(source, fault)))

    def _phase_statements(self, script: FaultScript, position: int) -> list[ast.stmt]:
        phase = script.phases[position]
        first_round = sum(earlier.rounds for earlier in script.phases[:position])
        statements = self._body_statements(first_round, phase.rounds)
        if phase.wait_s:
            statements += parse_statements(f"{self._cluster_name}.run_for({phase.wait_s:g})")
        if phase.await_acknowledgment:
            counter = f"{self.clients_name}.acknowledged"
            statements += parse_statements(
                f"acknowledged = {counter}\n"
                f"{self._cluster_name}.wait_until(lambda: {counter} > acknowledged, bool, within_s=60)"
            )
        return statements

    def _body_statements(self, first_round: int, rounds: int) -> list[ast.stmt]:
        """Return statements that run the block's body for some rounds. A single round is unrolled."""
        if not rounds:
            return []
        if self._loop is None:
            return [node for node in copy.deepcopy(self._body) if not isinstance(node, ast.Pass)]
        has_jumps = any(isinstance(node, ast.Break | ast.Continue) for node in ast.walk(self._loop))
        if rounds == 1 and not has_jumps:
            return [self._unrolled(statement, first_round) for statement in self._loop.body]
        loop = copy.deepcopy(self._loop)
        bounds = f"{first_round}, {first_round + rounds}" if first_round else str(rounds)
        loop.iter = parse_expression(f"range({bounds})")
        return [loop]

    def _unrolled[Tree: ast.AST](self, tree: Tree, round_number: int) -> Tree:
        """Return a copy of a statement in which the loop variable is replaced by a round's number."""
        tree = copy.deepcopy(tree)
        if self._loop is None:
            return tree
        return cast("Tree", _FoldConstant(ast.unparse(self._loop.target), round_number).visit(tree))


class _FoldConstant(ast.NodeTransformer):
    """Substitutes a value for a variable and folds constants: with n = 4, `nodes[n % 3]` is `nodes[1]`."""

    def __init__(self, variable: str, value: int) -> None:
        self._variable = variable
        self._value = value

    def visit(self, node: ast.AST) -> ast.AST:
        """Evaluate an expression that depends on no other name, if its value is an integer or a string."""
        names = {child.id for child in ast.walk(node) if isinstance(child, ast.Name)}
        if isinstance(node, ast.expr) and names == {self._variable}:
            with suppress(Exception):  # An expression that raises is left for the test to evaluate.
                value = eval(ast.unparse(node), {self._variable: self._value})
                if isinstance(value, int | str):
                    return ast.Constant(value)
        return self.generic_visit(node)


class _NemesisBlock(NamedTuple):
    """A `with` statement, and its item and call for `cluster.nemesis(...)`."""

    statement: ast.With
    item: ast.withitem
    call: ast.Call


class _ReplaceNemesisBlock(ast.NodeTransformer):
    """Replaces the nemesis block with other statements."""

    def __init__(self, statements: list[ast.stmt]) -> None:
        self._statements = statements

    def visit_With(self, node: ast.With) -> ast.AST | list[ast.stmt]:
        """Replace the statement if it is the nemesis block, and otherwise search its body."""
        return self.generic_visit(node) if _as_nemesis_block(node) is None else self._statements


def _as_nemesis_block(node: ast.AST) -> _NemesisBlock | None:
    if isinstance(node, ast.With):
        for item in node.items:
            if isinstance(item.context_expr, ast.Call) and called_method(item.context_expr) == "nemesis":
                return _NemesisBlock(node, item, item.context_expr)
    return None


def _find_loop(block: ast.With, item: ast.withitem) -> ast.For | None:
    """Return the loop `for ... in rounds` of `with cluster.nemesis() as rounds`, if there is one."""
    if not isinstance(item.optional_vars, ast.Name):
        return None
    variable = item.optional_vars.id
    loops = [node for node in block.body if isinstance(node, ast.For) and ast.unparse(node.iter) == variable]
    nodes = (node for statement in block.body for node in ast.walk(statement))
    uses = sum(isinstance(node, ast.Name) and node.id == variable for node in nodes)
    if uses > len(loops) or len(loops) > 1:
        raise CannotRewrite(f"`{variable}` is used other than in a single loop `for ... in {variable}`")
    return loops[0] if loops else None


def _restarts_a_node(fault: Fault) -> bool:
    return fault.ends_with_restart() or (isinstance(fault, AtLogLine) and fault.action == "kill")


def _start_source(fault: Fault, cluster: str, index: int) -> str:
    """Return the source code that injects a fault."""
    source = fault.start_code(cluster)
    return f"joined_{index} = {source}" if isinstance(fault, AddNode) else source


def _end_source(fault: Fault, cluster: str, index: int) -> str:
    """Return the source code that ends a fault which has no `heal` method."""
    match fault:
        case LosePower(node=""):
            return f"for node in {cluster}.nodes:\n    node.restart()"
        case NodeFault():
            return fault.end_call.text(cluster)
        case _:
            return f"{cluster}.{fault.ends_with}(joined_{index})"


def _clients_name(function: ast.FunctionDef) -> str | None:
    for node in ast.walk(function):
        if not isinstance(node, ast.withitem):
            continue
        if called_method(node.context_expr) == "check" and isinstance(node.optional_vars, ast.Name):
            return node.optional_vars.id
    return None


def _workload_keywords(function: ast.FunctionDef) -> Iterator[ast.keyword]:
    """Yield the keyword arguments of every `WorkloadPlan(...)` in a function."""
    for node in ast.walk(function):
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "WorkloadPlan":
            yield from node.keywords


def _workload_size(function: ast.FunctionDef) -> WorkloadSize:
    """Return the largest numbers of clients and keys that the function's plans give as literals."""
    clients = keys = 0
    for keyword in _workload_keywords(function):
        match keyword:
            case ast.keyword(arg="clients", value=ast.Constant(value=int(count))):
                clients = max(clients, count)
            case ast.keyword(arg="keys", value=ast.List(elts=elements)):
                keys = max(keys, len(elements))
            case _:
                pass
    return WorkloadSize(clients, keys)


def _limit_workload(function: ast.FunctionDef, limit: WorkloadSize) -> None:
    """Edit the function's plans in place so that none has more clients or keys than the limit."""
    for keyword in _workload_keywords(function):
        match keyword:
            case ast.keyword(arg="clients", value=ast.Constant(value=int(count))):
                keyword.value = ast.Constant(min(count, limit.clients))
            case ast.keyword(arg="keys", value=ast.List(elts=elements)):
                del elements[limit.keys :]
            case _:
                pass


def _set_node_count(function: ast.FunctionDef, node_count: int) -> None:
    """Set `nodes=` in the function's `cluster` mark, and add the mark if it is missing."""
    for decorator in function.decorator_list:
        if isinstance(decorator, ast.Call) and ast.unparse(decorator.func) == "pytest.mark.cluster":
            others = [keyword for keyword in decorator.keywords if keyword.arg != "nodes"]
            decorator.keywords = [ast.keyword("nodes", ast.Constant(node_count)), *others]
            return
    function.decorator_list.insert(0, parse_expression(f"pytest.mark.cluster(nodes={node_count})"))
