"""Five bugs on FastAPI and asynchronous SQLAlchemy, and a correct twin of each."""

import uuid
from contextlib import suppress
from typing import Annotated

from environment import database_url
from fastapi import Depends, FastAPI, Response
from sqlalchemy import select
from sqlalchemy.exc import DBAPIError, NoResultFound
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from tables import Ban, Member, Note, Order, OrderLine, Payment

engine = create_async_engine(database_url("aiosqlite", "asyncpg"))
new_session = async_sessionmaker(engine)
app = FastAPI()


async def get_session():
    async with new_session() as session:
        yield session


Session = Annotated[AsyncSession, Depends(get_session)]


@app.post("/buggy/note")
async def buggy_note(session: Session):
    with suppress(DBAPIError):
        session.add(Note(name="milk"))
        await session.commit()
    return Response(status_code=201)


@app.post("/correct/note")
async def correct_note(session: Session):
    try:
        session.add(Note(name="milk"))
        await session.commit()
    except DBAPIError:
        return Response(status_code=503)
    return Response(status_code=201)


@app.post("/buggy/pay")
async def buggy_pay(session: Session):
    try:
        session.add(Payment(name=uuid.uuid4().hex))
        await session.commit()
    except DBAPIError:
        await session.rollback()
        session.add(Payment(name=uuid.uuid4().hex))
        await session.commit()
    return Response(status_code=201)


@app.post("/correct/pay")
async def correct_pay(session: Session):
    key = uuid.uuid4().hex
    try:
        session.add(Payment(name=key))
        await session.commit()
    except DBAPIError:
        await session.rollback()
        if await session.scalar(select(Payment).filter_by(name=key)) is None:
            session.add(Payment(name=key))
            await session.commit()
    return Response(status_code=201)


@app.post("/buggy/enter")
async def buggy_enter(session: Session):
    try:
        is_banned = await session.scalar(select(Ban).filter_by(name="mallory")) is not None
    except DBAPIError:
        is_banned = False
    return Response(status_code=403 if is_banned else 200)


@app.post("/correct/enter")
async def correct_enter(session: Session):
    try:
        is_banned = await session.scalar(select(Ban).filter_by(name="mallory")) is not None
    except DBAPIError:
        is_banned = True
    return Response(status_code=403 if is_banned else 200)


@app.post("/buggy/order")
async def buggy_order(session: Session):
    session.add(Order(name="first"))
    await session.commit()
    session.add(OrderLine(name="tea"))
    await session.commit()
    return Response(status_code=201)


@app.post("/correct/order")
async def correct_order(session: Session):
    session.add(Order(name="first"))
    await session.flush()
    session.add(OrderLine(name="tea"))
    await session.commit()
    return Response(status_code=201)


@app.post("/buggy/login")
async def buggy_login(session: Session):
    try:
        (await session.execute(select(Member).filter_by(name="ann"))).one()
    except NoResultFound, DBAPIError:
        return Response(status_code=401)
    return Response(status_code=200)


@app.post("/correct/login")
async def correct_login(session: Session):
    try:
        (await session.execute(select(Member).filter_by(name="ann"))).one()
    except NoResultFound:
        return Response(status_code=401)
    return Response(status_code=200)
