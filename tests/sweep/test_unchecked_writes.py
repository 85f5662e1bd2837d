"""Writes that a sweep cannot check are gaps, unless they cannot hide a bug."""

import pytest

from tests.sweep.sample_project import PytestRun, SampleProject

LEDGER = """
import asyncio, contextlib, sqlite3
import aiosqlite, redis
from shop.clients import store

def open_ledger():
    database = sqlite3.connect(":memory:")
    database.executescript("create table charges (id); create table notes (updated)")
    return database

def charge(database): database.execute("insert into charges values (?)", ["hunter2"])
def read(database): return database.execute("select updated from notes").fetchall()

async def charge_later():
    async with aiosqlite.connect(":memory:") as database:
        await database.executescript("create table bills (id); insert into bills values (1)")

def prolong(): store.expire("session", 60)
def prolong_quietly():
    with contextlib.suppress(redis.RedisError): store.expire("session", 60)
def count():
    store.set("count", 1)
    store.expire("count", 60)
"""
INVOICES = """
from sqlalchemy import text
from sqlalchemy.ext.asyncio import create_async_engine

async def add():
    engine = create_async_engine("sqlite+aiosqlite://")
    async with engine.begin() as connection:
        await connection.execute(text("create table invoices (id)"))
        await connection.execute(text("insert into invoices values (1)"))
    await engine.dispose()
"""
HEADER = """
import asyncio
from shop import ledger, stock
def test_view(): stock.correct_count_view("a")
"""


def sweep(shop: SampleProject, tests: str, *arguments: str) -> PytestRun:
    shop.write("shop/ledger.py", LEDGER)
    shop.write("checks/own_checks.py", HEADER + tests)
    return shop.sweep("checks/own_checks.py", *arguments)


def unchecked(run: PytestRun) -> set[str]:
    return {write["site"]["frames"][0]["function"] for write in run.report["writes"] if write["remedy"]}


@pytest.mark.slow
def test_a_write_through_plain_sqlite3_is_a_gap_that_an_entry_or_an_exemption_closes(shop: SampleProject):
    tests = "def test_charge(): ledger.charge(ledger.open_ledger())"
    run = sweep(shop, tests)
    assert (run.exit_code, unchecked(run)) == (3, {"charge"})
    assert [operation["unchecked_writes"] for operation in run.report["operations"]] == [1, 0]
    assert "hunter2" not in run.output + str(run.report)
    assert sweep(shop, tests, "--cutheal-sweep-exempt=table charges").exit_code == 0
    sweep(shop, tests, "--cutheal-sweep-accept")
    assert sweep(shop, f"\n\n{tests}", "--cutheal-sweep-strict").exit_code == 0


@pytest.mark.slow
def test_a_clean_sweep_fails_if_a_report_cannot_be_written(shop: SampleProject):
    tests = "def test_charge(): ledger.charge(ledger.open_ledger())"
    run = sweep(shop, tests, "--cutheal-sweep-exempt=table charges", "--cutheal-sweep-html=/dev/full")
    assert (run.exit_code, run.report["rating"]) == (4, "fact")


def test_a_write_through_aiosqlite_is_a_gap(shop: SampleProject):
    run = sweep(shop, "def test_charge(): asyncio.run(ledger.charge_later())")
    assert run.exit_code == 3
    assert [write["site"]["label"] for write in run.report["writes"] if write["remedy"]] == ["INSERT bills"]


@pytest.mark.slow
def test_a_write_through_aiosqlite_is_a_gap_only_if_it_avoids_sqlalchemy(shop: SampleProject):
    shop.write("shop/invoices.py", INVOICES)
    tests = """
from shop import invoices
def test_invoice(): asyncio.run(invoices.add())
def test_charge(): asyncio.run(ledger.charge_later())
"""
    run = sweep(shop, tests)
    unseen = [write["site"]["label"] for write in run.report["writes"] if "sqlite3" in str(write)]
    assert (run.exit_code, unseen) == (3, ["INSERT bills"])


def test_reads_and_the_tests_own_writes_through_sqlite3_are_no_gap(shop: SampleProject):
    tests = """
def test_read():
    database = ledger.open_ledger()
    database.execute("insert into notes values (1)")
    assert ledger.read(database) == [(1,)]
"""
    assert sweep(shop, tests).exit_code == 0


def test_an_unchecked_write_is_no_gap_if_its_loss_fails_the_operation_and_leaves_nothing(shop: SampleProject):
    names = ("prolong", "prolong_quietly", "count")
    run = sweep(shop, "".join(f"def test_{name}(): ledger.{name}()\n" for name in names))
    assert (run.exit_code, unchecked(run)) == (3, {"prolong_quietly", "count"})
