"""A contract test suite for proxy backends. It runs against Toxiproxy, the embedded backend, and a fake.

The fake, called `deaf`, accepts every API call but never affects traffic, so it must fail every check in
`fault_checks`. `api_scripts` compares the API responses of the other two. `test_contract.py` runs the checks
under pytest, and `python -m tests.network.proxies.contract.table` prints them as a table.

The checks follow Toxiproxy's README and its tests, whose names appear in the docstrings. The following is
documented in neither, and was observed on Toxiproxy 2.12.0:

- `//proxies` and `/proxies/./p` get a 301 with a Location, a trailing slash a 404, and HEAD and OPTIONS a
  405. The router's 404 and 405 have no request ID, and come before the rejection of browsers.
- Pipelining, chunked bodies, `Expect: 100-continue`, bare line feeds and HTTP/1.0 work. Invalid HTTP gets a
  plain-text 400 and a close, HTTP/3.7 a 505, and a transfer encoding other than chunked a 501.
- Responses above 2 kB are chunked, so a client must read both forms.
- A reset from one side reaches the other as an EOF, unless the connection was opened under `reset_peer`.
- A negative `timeout` or `limit_data` acts like 0.
- Removing a `slow_close`, or updating it to 0, delivers a close that it is delaying.
- Updating a `latency` releases the first held chunk at once. Updating a `slicer` releases the rest of the
  current chunk in one piece.
- While unread bytes are in flight, adding or removing a toxic blocks until they are read, and so does every
  call that involves that proxy, including `GET /proxies`.
- Connections that are opened under a `reset_peer` end with a reset even if its toxicity is 0.
"""
