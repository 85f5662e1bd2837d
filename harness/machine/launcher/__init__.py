"""The launcher: a fork server that is the ancestor of all nodes and proxies of one pytest worker.

- In pytest, `launcher_client` talks to it.
- In the launcher, `launcher` serves the requests of `launcher_protocol`, and `child_table` has the children.
- In a child, `child_setup` runs first, and `supervisor` watches an external command.
"""
