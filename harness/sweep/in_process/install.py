"""Puts the hooks into each supported library, as soon as the project has imported it."""

from collections.abc import Callable
from types import ModuleType

from cutheal.harness.sweep.in_process.calling import note_missing_hook
from cutheal.harness.sweep.in_process.databases import Databases
from cutheal.harness.sweep.in_process.django_orm import DjangoHooks
from cutheal.harness.sweep.in_process.http_clients import HttpHooks
from cutheal.harness.sweep.in_process.importlib_bootstrap_hook import ImportWatcher
from cutheal.harness.sweep.in_process.operations import Operations
from cutheal.harness.sweep.in_process.postgresql_drivers import PostgresqlHooks
from cutheal.harness.sweep.in_process.reporter import Reporter
from cutheal.harness.sweep.in_process.side_connections import ConnectionHooks
from cutheal.harness.sweep.in_process.sqlalchemy_engine import SqlalchemyHooks
from cutheal.harness.sweep.in_process.unseen_writes import UnseenWrites
from cutheal.harness.sweep.in_process.web_applications import ApplicationHooks
from cutheal.harness.sweep.in_process.web_frameworks import FrameworkHooks
from cutheal.harness.sweep.interception.hooks import install_hooks

_Hook = tuple[str, Callable[[ModuleType], None]]
"""The name of a module, and the function that hooks it."""


def install(reporter: Reporter) -> tuple[Operations, ImportWatcher]:
    """Hook what has been imported so far, and whatever is imported later."""
    databases = Databases(reporter)
    django = DjangoHooks(reporter, databases)
    operations = Operations(reporter, databases, django)
    applications = ApplicationHooks(operations)
    hooks = [
        ("django.db.backends.utils", django.hook_cursors),
        ("django.db.backends.base.base", django.hook_commits),
        ("django.db.transaction", django.hook_atomic_blocks),
        *_client_hooks(reporter, databases),
        *_framework_hooks(FrameworkHooks(operations)),
        *_test_client_hooks(applications),
    ]

    def on_import(name: str, module: ModuleType) -> None:
        for hooked_name, install_hook in hooks:
            if hooked_name == name:
                try:
                    install_hook(module)
                except (AttributeError, KeyError) as error:
                    note_missing_hook(name, str(getattr(error, "name", None) or error))
        applications.hook_module(module)  # This comes last, because a request begins before its phases.

    install_hooks()
    return operations, ImportWatcher(on_import)


def _client_hooks(reporter: Reporter, databases: Databases) -> list[_Hook]:
    connections, http = ConnectionHooks(reporter, databases), HttpHooks(reporter)
    postgresql, sqlalchemy = PostgresqlHooks(reporter, databases), SqlalchemyHooks(reporter, databases)
    unseen = UnseenWrites(reporter)
    return [
        *(
            (name, lambda _module: install_hooks())
            for name in (
                "grpc._channel",
                "grpc.aio._channel",
                "psycopg",
                "psycopg2",
                "uvloop",
                "asgiref.current_thread_executor",
            )
        ),
        ("psycopg", connections.hook_psycopg),
        ("psycopg", postgresql.hook_psycopg),
        ("psycopg2", connections.hook_psycopg2),
        ("asyncpg", connections.hook_asyncpg),
        ("asyncpg", postgresql.hook_asyncpg),
        ("pymysql.connections", connections.hook_pymysql),
        ("aiomysql.connection", connections.hook_aiomysql),
        ("MySQLdb.connections", connections.hook_mysqlclient),
        ("sqlalchemy.engine.base", sqlalchemy.hook_connections),
        ("sqlalchemy.orm.session", sqlalchemy.hook_sessions),
        ("sqlite3.dbapi2", unseen.hook_sqlite),
        ("sqlite3", unseen.hook_sqlite),
        ("aiosqlite.core", unseen.hook_aiosqlite),
        ("requests", http.hook_requests),
        ("httpx", http.hook_httpx),
        ("httpx2", http.hook_httpx),
        ("aiohttp", http.hook_aiohttp),
    ]


def _framework_hooks(frameworks: FrameworkHooks) -> list[_Hook]:
    return [
        ("django.core.handlers.base", frameworks.hook_django),
        ("flask.app", frameworks.hook_flask),
        ("starlette.applications", lambda module: frameworks.hook_asgi_framework(module.Starlette)),
        ("starlette.routing", lambda module: frameworks.hook_asgi_route(module.Route)),
        ("starlette.background", frameworks.hook_background_tasks),
        ("fastapi.routing", lambda module: frameworks.hook_asgi_route(module.APIRoute)),
        ("litestar.app", lambda module: frameworks.hook_asgi_framework(module.Litestar)),
        ("litestar.routes.http", lambda module: frameworks.hook_asgi_route(module.HTTPRoute)),
        ("litestar.background_tasks", frameworks.hook_background_tasks),
    ]


def _test_client_hooks(applications: ApplicationHooks) -> list[_Hook]:
    def hook_httpx(module: ModuleType) -> None:
        applications.hook_transport(module.WSGITransport)
        applications.hook_transport(module.ASGITransport)

    return [
        ("werkzeug.test", lambda module: applications.hook_client_function(module, "run_wsgi_app", 0)),
        (
            "webob.request",
            lambda module: applications.hook_client_function(module.BaseRequest, "call_application", 1),
        ),
        (
            "starlette.testclient",
            lambda module: applications.hook_transport(vars(module)["_TestClientTransport"]),
        ),
        ("httpx", hook_httpx),
        ("httpx2", hook_httpx),
    ]
