"""Flask views whose outcome a fault changes, and functions that are hard to attempt twice."""

import os
from contextlib import suppress

import redis
from database import add, engine, execute, try_to_add
from flask import Flask, abort, redirect, request
from sqlalchemy import Column, Integer
from sqlalchemy.exc import OperationalError
from sqlalchemy.orm import Session, declarative_base

app = Flask(__name__)
session = Session(engine)
app.teardown_appcontext(lambda _error: session.close())
store = redis.Redis(port=int(os.environ["SHOP_REDIS_PORT"]), retry=None)


class Book(declarative_base()):
    __tablename__ = "books"
    id = Column(Integer, primary_key=True)


def route(view):
    return app.post(f"/{view.__name__}")(view)


def has_rows(table):
    try:
        return bool(execute(f"SELECT * FROM {table}"))
    except OperationalError:
        return False


@route
def form_login():
    return "refused" if has_rows("bans") else redirect("/home")


@route
def strict_login():
    return ("refused", 403) if has_rows("bans") else redirect("/home")


@route
def json_login():
    return {"ok": not has_rows("bans")}


@route
def audited_login():
    add("loans")
    return redirect("/login" if has_rows("bans") else "/home")


@route
def second_check():
    if has_rows("loans"):
        abort(409)
    if has_rows("bans"):
        abort(403)
    return ""


@route
def other_redirect():
    return redirect("/loans" if try_to_add("loans") else "/books")


@route
def honest_error():
    return "", 200 if try_to_add("loans") else 503


@route
def same_value():
    add("loans")
    with suppress(OperationalError):
        execute("UPDATE loans SET name = 'a'")
    return ""


@route
def grant():
    store.hset("grant", "role", "admin")
    store.expire("grant", 600)
    store.sadd("admins", "ann")
    return ""


@route
def seen():
    with suppress(redis.ConnectionError):
        store.set(f"reader:{request.form['name']}:seen", 1)
    return ""


@route
def in_context():
    execute("DELETE FROM bans")
    session.add(Book())
    session.commit()
    return ""


def plain_view():
    if has_rows("bans"):
        abort(403)
    return "welcome"


def plain_lookup():
    try:
        return {"loans": len(execute("SELECT * FROM loans"))}
    except OperationalError:
        abort(404)


def changed_arguments(amount, form):
    amount *= 100
    execute("DELETE FROM bans")
    add("loans", amount + form["bill"].fees.pop())


def iterator(numbers):
    execute("DELETE FROM bans")
    add("fees", sum(numbers))


async def coroutine():
    execute("DELETE FROM bans")
    add("shelves")


def drawn():
    execute("DELETE FROM bans")
    add("cards", "), (".join(["abs(random()) % 20"] * 60))


def forgetful():
    add("stamps", execute("DELETE FROM bans"))
