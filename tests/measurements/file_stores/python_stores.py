"""Serves one Python library that keeps keys in files: `python python_stores.py NAME PORT`.

Each function opens its library in the current directory, with the safest settings that its manual offers.
"""

# ruff: noqa: PLC0415 - a node imports only its own library

import json
import os
import sys
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from tempfile import mkdtemp
from typing import NamedTuple


class Store(NamedTuple):
    put: Callable[[str, str], object]
    read_all: Callable[[], dict[str, str]]
    compact: Callable[[], object] = lambda: None


def zodb():
    import transaction
    import ZODB

    database = ZODB.DB("data.fs")
    root = database.open().root()

    def put(key, value):
        root[key] = value
        transaction.commit()

    return Store(put, lambda: dict(root), database.pack)


def lmdb():
    import lmdb

    environment = lmdb.open("data")

    def put(key, value):
        with environment.begin(write=True) as transaction:
            transaction.put(key.encode(), value.encode())

    def read_all():
        with environment.begin() as transaction:
            return {key.decode(): value.decode() for key, value in transaction.cursor()}

    return Store(put, read_all)


def duckdb():
    import duckdb

    database = duckdb.connect("data.duckdb", config={"autoinstall_known_extensions": False})
    database.execute("CREATE TABLE IF NOT EXISTS items (key TEXT PRIMARY KEY, value TEXT)")
    return Store(
        lambda key, value: database.execute("INSERT INTO items VALUES (?, ?)", [key, value]),
        lambda: dict(database.execute("SELECT * FROM items").fetchall()),
        lambda: database.execute("CHECKPOINT"),
    )


def unqlite():
    import unqlite

    database = unqlite.UnQLite("data.db")

    def put(key, value):
        with database.transaction():
            database[key] = value

    return Store(put, lambda: {key: value.decode() for key, value in database.items()})


def rocksdict():
    import rocksdict

    database, options = rocksdict.Rdict("data"), rocksdict.WriteOptions()
    options.sync = True
    database.set_write_options(options)
    return Store(database.put, lambda: dict(database.items()), database.flush)


def diskcache():
    import diskcache

    index = diskcache.Index.fromcache(
        diskcache.Cache("data", eviction_policy="none", sqlite_synchronous=3, disk_min_file_size=1000)
    )
    return Store(index.__setitem__, lambda: {key: index[key] for key in index})


def persist_queue():
    import persistqueue

    queue = persistqueue.Queue("data", chunksize=8, tempdir=".")
    # Without task_done(), what is taken stays on the disk.
    items = dict(queue.get(block=False) for _ in range(queue.qsize()))

    def put(key, value):
        queue.put((key, value))
        items[key] = value

    return Store(put, lambda: items)


def pickledb():
    import pickledb

    database = pickledb.PickleDB("data.json")
    database.load()

    def put(key, value):
        database.set(key, value)
        database.save()

    return Store(put, lambda: {key: database.get(key) for key in database.all()})


def mbox():
    import mailbox

    box = mailbox.mbox("mail")

    def put(key, value):
        box.add(f"Subject: {key}\n\n{value}\n")
        box.flush()

    def compact():
        box[0] = box[0]
        box.flush()

    return Store(put, lambda: {mail["Subject"]: mail.get_payload().strip() for mail in box}, compact)


def dulwich():
    from dulwich.objects import Blob
    from dulwich.repo import Repo

    if not Path("git").exists():
        with Repo.init_bare(mkdtemp(dir=".")) as new:
            config = new.get_config()
            config.set("core", "fsyncObjectFiles", True)
            config.write_to_path()
            os.sync()
        Path(new.path).rename("git")
    repository = Repo("git")

    def put(key, value):
        blob = Blob.from_string(value.encode())
        repository.object_store.add_object(blob)
        repository.refs[f"refs/tags/{key}".encode()] = blob.id

    def read_all():
        tags = repository.refs.as_dict(b"refs/tags")
        return {name.decode(): repository[sha].data.decode() for name, sha in tags.items()}

    def compact():
        repository.object_store.pack_loose_objects()
        repository.refs.pack_refs(all=True)

    return Store(put, read_all, compact)


def tantivy():
    import tantivy

    schema = tantivy.SchemaBuilder()
    for name in ("key", "value"):
        schema.add_text_field(name, stored=True)
    index = tantivy.Index(schema.build(), path=".")
    writer = index.writer(15_000_000, 1)

    def put(key, value):
        writer.add_document(tantivy.Document(key=key, value=value))
        writer.commit()

    def read_all():
        searcher = index.searcher()
        documents = (searcher.doc(place) for _, place in searcher.search(tantivy.Query.all_query(), 999).hits)
        return {document["key"][0]: document["value"][0] for document in documents}

    return Store(put, read_all)


def serve(store, port):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            try:
                self.respond(200, store.read_all())
            except Exception as error:  # noqa: BLE001 - any error of the library is a result
                self.respond(500, repr(error))

        def do_PUT(self):
            store.put(self.path[1:], self.rfile.read(int(self.headers["Content-Length"])).decode())
            self.respond(200, None)

        def do_POST(self):
            store.compact()
            self.respond(200, None)

        def respond(self, status, result):
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(result).encode())

    HTTPServer(("127.0.0.1", port), Handler).serve_forever()


if __name__ == "__main__":
    serve(globals()[sys.argv[1]](), int(sys.argv[2]))
