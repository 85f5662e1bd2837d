"""A Flask application with a route for each rule of the sweep."""

import gzip
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from database import add, execute, try_to_add
from flask import Flask, request
from sqlalchemy.exc import OperationalError

TABLES = ("guests", "rooms", "sessions", "bills", "items", "problems", "keys", "bans", "visits", "settings")

app = Flask(__name__)
pool = ThreadPoolExecutor(1)


def route(view):
    return app.post(f"/{view.__name__}")(view)


@app.before_request
def count_visit():
    if request.path == "/counted":
        try_to_add("visits")


@route
def counted():
    add("guests")
    return ""


@route
def french():
    return "Enregistré." if try_to_add("guests") else "Impossible de continuer."


@route
def compressed():
    body = b"saved" if try_to_add("guests") else b"unsaved"
    return gzip.compress(body), {"Content-Encoding": "gzip"}


@route
def with_token():
    try_to_add("guests")
    return {"token": uuid.uuid4().hex, "error": None}


@route
def book_session():
    try_to_add("sessions")
    return ""


@route
def rename_new_guest():
    add("guests")
    with suppress(OperationalError):
        execute("UPDATE guests SET name = 'b'")
    return ""


@route
def with_pool():
    pool.submit(str, 1).result()
    try_to_add("keys")
    return ""


def _add_from_form():
    with suppress(KeyError):
        add("guests", repr(request.form["name"]))


@route
def outer_handler():
    with suppress(OperationalError):
        _add_from_form()
    return ""


@route
def bill():
    add("bills")
    try:
        add("items")
    except OperationalError:
        add("problems")
        raise
    return ""


@route
def bill_again():
    add("bills")
    add("items")
    return ""


@app.get("/sample")
def sample():
    add("items")
    return ""


@route
def check_in():
    if not execute("DELETE FROM keys"):
        return "no key", 409
    add("guests", repr(request.form["name"]))
    return ""


@route
def check_out():
    execute("DELETE FROM keys")
    execute("DELETE FROM rooms")
    return ""


@route
def clean_up():
    execute("DELETE FROM problems")
    return ""


@route
def first_use():
    add("guests")
    if not execute("SELECT * FROM settings"):
        add("settings")
    return ""


def _move():
    add("guests")
    add("rooms")


def _lock():
    add("guests")
    add("keys")


@route
def rpc():
    {"move": _move, "lock": _lock}[request.form["method"]]()
    return ""


@route
def enter():
    with suppress(OperationalError):
        if execute("SELECT * FROM bans"):
            return "no", 403
    return ("welcome", 200) if "ticket" in request.form else ("no", 403)
