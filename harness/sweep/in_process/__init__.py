"""The part of a sweep that runs inside the worker, beside the project's code.

It marks where operations begin and end, reads SQL databases, and injects the faults that the proxy cannot: in
SQLite, inside a test's transaction, and above HTTP mocks. No library is imported here. `install` hooks each
one when the project imports it.

The logic is written once, as coroutines. Synchronous hooks drive them with `calling.run_blocking`.
"""
