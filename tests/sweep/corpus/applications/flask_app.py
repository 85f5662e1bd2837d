"""Five bugs on Flask and SQLAlchemy, and a correct twin of each."""

import uuid
from contextlib import suppress

from environment import database_url
from flask import Flask
from sqlalchemy import create_engine, select
from sqlalchemy.exc import DBAPIError, NoResultFound
from sqlalchemy.orm import scoped_session, sessionmaker
from tables import Ban, Member, Note, Order, OrderLine, Payment

engine = create_engine(database_url("pysqlite", "psycopg2"))
session = scoped_session(sessionmaker(engine))
app = Flask(__name__)
app.teardown_appcontext(lambda _error: session.remove())


@app.post("/buggy/note")
def buggy_note():
    with suppress(DBAPIError):
        session.add(Note(name="milk"))
        session.commit()
    return "", 201


@app.post("/correct/note")
def correct_note():
    try:
        session.add(Note(name="milk"))
        session.commit()
    except DBAPIError:
        return "", 503
    return "", 201


@app.post("/buggy/pay")
def buggy_pay():
    try:
        session.add(Payment(name=uuid.uuid4().hex))
        session.commit()
    except DBAPIError:
        session.rollback()
        session.add(Payment(name=uuid.uuid4().hex))
        session.commit()
    return "", 201


@app.post("/correct/pay")
def correct_pay():
    key = uuid.uuid4().hex
    try:
        session.add(Payment(name=key))
        session.commit()
    except DBAPIError:
        session.rollback()
        if session.scalar(select(Payment).filter_by(name=key)) is None:
            session.add(Payment(name=key))
            session.commit()
    return "", 201


@app.post("/buggy/enter")
def buggy_enter():
    try:
        is_banned = session.scalar(select(Ban).filter_by(name="mallory")) is not None
    except DBAPIError:
        is_banned = False
    return "", 403 if is_banned else 200


@app.post("/correct/enter")
def correct_enter():
    try:
        is_banned = session.scalar(select(Ban).filter_by(name="mallory")) is not None
    except DBAPIError:
        is_banned = True
    return "", 403 if is_banned else 200


@app.post("/buggy/order")
def buggy_order():
    session.add(Order(name="first"))
    session.commit()
    session.add(OrderLine(name="tea"))
    session.commit()
    return "", 201


@app.post("/correct/order")
def correct_order():
    session.add(Order(name="first"))
    session.flush()
    session.add(OrderLine(name="tea"))
    session.commit()
    return "", 201


@app.post("/buggy/login")
def buggy_login():
    try:
        session.execute(select(Member).filter_by(name="ann")).one()
    except NoResultFound, DBAPIError:
        return "", 401
    return "", 200


@app.post("/correct/login")
def correct_login():
    try:
        session.execute(select(Member).filter_by(name="ann")).one()
    except NoResultFound:
        return "", 401
    return "", 200
