"""The queues in the table of docs/reference/queues.md, with their defaults or with that page's fix.

Each `open_` function yields the object that the worker loads, and a function that submits a job.
"""

# ruff: noqa: PLC0415 - a worker imports only its own library, and RQ imports this module for each job

import os
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from threading import Event


def work(number):
    Event().wait(float(os.environ["JOB_REAL_S"]))
    with Path(os.environ["DONE_FILE"]).open("a") as done:
        done.write(f"{number}\n")


def connect_to_redis(url, is_fixed):
    import redis
    from redis.backoff import NoBackoff
    from redis.retry import Retry

    if is_fixed:
        return redis.from_url(url, socket_timeout=2, retry=Retry(NoBackoff(), 1, (redis.ReadOnlyError,)))
    return redis.from_url(url)


@contextmanager
def open_celery(url, is_fixed):
    from celery import Celery
    from kombu import pools

    app = Celery(broker=url, set_as_current=False)
    if is_fixed:
        app.conf.task_acks_late = True
        app.conf.task_publish_retry = False
        app.conf.broker_transport_options = {
            "socket_timeout": 2,
            "socket_connect_timeout": 2,
            "health_check_interval": 2,
            "visibility_timeout": 5,
            "unacked_restore_interval": 5,
            "unacked_restore_throttle": 1,
            "unacked_mutex_expire": 5,
        }
    try:
        yield app, app.task(name="work", shared=False)(work).delay
    finally:
        pools.reset()


@contextmanager
def open_rq(url, is_fixed):
    import rq

    with connect_to_redis(url, is_fixed) as client:
        retry = rq.Retry(max=3) if is_fixed else None
        yield None, partial(rq.Queue(connection=client).enqueue, "worker_queues.work", retry=retry)


@contextmanager
def open_dramatiq(url, is_fixed):
    import dramatiq
    from dramatiq.brokers.redis import RedisBroker

    options = {"heartbeat_timeout": 5_000, "maintenance_chance": 1_000_000} if is_fixed else {}
    with connect_to_redis(url, is_fixed) as client:
        broker = RedisBroker(client=client, **options)
        dramatiq.set_broker(broker)  # The global broker would otherwise lead to a default address.
        yield broker, dramatiq.actor(work, broker=broker).send


@contextmanager
def open_huey(url, is_fixed):
    from huey import RedisHuey

    def job(number):
        work(number)

    job.__module__ = "worker_queues"  # This is part of the task's name, which the worker has to know.
    with connect_to_redis(url, is_fixed) as client:
        huey = RedisHuey(connection_pool=client.connection_pool)
        yield huey, huey.task()(job)


@contextmanager
def open_procrastinate(url, is_fixed):
    from procrastinate import App, PsycopgConnector, SyncPsycopgConnector

    if is_fixed:
        url += "?target_session_attrs=read-write&connect_timeout=2"
        url += "&tcp_user_timeout=3000&keepalives_idle=1&keepalives_interval=1"
    options = {"update_heartbeat_interval": 1} if is_fixed else {}
    connector = PsycopgConnector if IS_WORKER else SyncPsycopgConnector
    app = App(connector=connector(conninfo=url), worker_defaults=options)
    task = app.task(name="work")(work)
    if is_fixed:

        @app.periodic(cron="* * * * * */5")
        @app.task(name="retry_stalled_jobs")
        async def retry_stalled_jobs(timestamp):
            for job in await app.job_manager.get_stalled_jobs(seconds_since_heartbeat=5):
                await app.job_manager.retry_job(job)

    if IS_WORKER:
        yield app, None
    else:
        with closing(app.open()):
            yield app, lambda number: task.defer(number=number)


OPENERS = {
    "Celery": open_celery,
    "RQ": open_rq,
    "Dramatiq": open_dramatiq,
    "Huey": open_huey,
    "Procrastinate": open_procrastinate,
}

IS_WORKER = __name__ == "worker_queues"
if IS_WORKER:
    until_exit = ExitStack()
    opened = OPENERS[os.environ["QUEUE"]](os.environ["URL"], os.environ["SETTINGS"] == "fixed")
    app, _ = until_exit.enter_context(opened)
