"""Views that write to a database, through any of the adapters in `sql_clients`."""

from web import note

ORDER = "INSERT INTO orders VALUES (1)"
LINE = "INSERT INTO order_lines VALUES (1)"


async def order(database):
    async with database.transaction() as execute:
        await execute(ORDER)
        await execute(LINE)


async def order_in_two_transactions(database):
    for statement in (ORDER, LINE):
        async with database.transaction() as execute:
            await execute(statement)


async def swallow(database):
    try:
        await order(database)
    except Exception as error:  # noqa: BLE001 - the bug
        note(error)


async def retry(database):
    try:
        await order(database)
    except Exception as error:  # noqa: BLE001 - each driver has its own
        note(error)
        await order(database)


async def continue_transaction(database):
    async with database.transaction() as execute:
        await execute(ORDER)
        try:
            await execute(LINE)
        except Exception as error:  # noqa: BLE001 - each driver has its own
            note(error)
            await execute(LINE)


async def commit_despite_error(database):
    async with database.transaction() as execute:
        await execute(ORDER)
        try:
            await execute(LINE)
        except Exception as error:  # noqa: BLE001 - each driver has its own
            note(error)


async def retry_statement(database):
    try:
        await database.execute(LINE)
    except Exception as error:  # noqa: BLE001 - each driver has its own
        note(error)
        await database.execute(LINE)
