"""One small application for each library that keeps sessions or cache entries in Redis."""

# ruff: noqa: PLC0415 - each function shows what its library needs

import os
from contextlib import suppress

import redis
import redis.asyncio

URL = f"redis://127.0.0.1:{os.environ['SHOP_REDIS_PORT']}"


def with_flask():
    from flask import Flask, session
    from flask_caching import Cache
    from flask_session import Session

    app = Flask(__name__)
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis.from_url(URL))
    Session(app)
    cache = Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": URL})

    @app.post("/flask-session")
    def log_in():
        session["user"] = "Ann"
        return ""

    @app.post("/flask-caching")
    def remember():
        with suppress(redis.ConnectionError):
            cache.set("price", 5)
        return ""

    @app.post("/own")
    def store():
        with suppress(redis.ConnectionError), redis.from_url(URL) as client:
            client.incr("orders")
        return ""

    return app


def with_django_redis():
    from django.conf import settings
    from django_redis.cache import RedisCache

    if not settings.configured:
        settings.configure()
    RedisCache(URL, {"OPTIONS": {"IGNORE_EXCEPTIONS": True}}).set("price", 5)


def with_fastapi():
    from fastapi import FastAPI, Request
    from fastapi_cache import FastAPICache
    from fastapi_cache.backends.redis import RedisBackend
    from fastapi_cache.decorator import cache
    from starsessions import SessionMiddleware, load_session
    from starsessions.stores.redis import RedisStore

    app, client = FastAPI(), redis.asyncio.from_url(URL)
    app.add_middleware(SessionMiddleware, store=RedisStore(connection=client), lifetime=60)
    FastAPICache.reset()
    FastAPICache.init(RedisBackend(client))

    @app.post("/starsessions")
    async def log_in(request: Request):
        await load_session(request)
        request.session["user"] = "Ann"

    @app.get("/fastapi-cache")
    @cache(expire=60)
    async def price():
        return 5

    return app


def with_litestar():
    from litestar import Litestar, Request, get, post
    from litestar.middleware.session.server_side import ServerSideSessionConfig
    from litestar.stores.redis import RedisStore

    @post("/litestar-session", middleware=[ServerSideSessionConfig().middleware])
    async def log_in(request: Request) -> None:
        request.set_session({"user": "Ann"})

    @get("/litestar-cache", cache=True)
    async def price() -> int:
        return 5

    store = RedisStore.with_client(URL)
    return Litestar([log_in, price], stores={"sessions": store, "response_cache": store})
