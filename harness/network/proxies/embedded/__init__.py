"""The embedded proxy backend: Toxiproxy 2.12's HTTP API and toxics in pure Python, on one event loop.

It is for machines without Toxiproxy. The launcher or `cutheal links serve` starts it. It listens on loopback
only, and no request or proxied byte ends the process.

It differs from Toxiproxy 2.12.0 on purpose in these ways:

- Listen and upstream addresses other than loopback get a 400. The default listen address is 127.0.0.1:0. No
  name except `localhost` is resolved, because a slow DNS server would stall every link.
- `/version` has the extra key `"backend": "embedded"`.
- Attributes that crash Toxiproxy get a 400: a bandwidth `rate` below 0, a slicer `average_size` below 1, and
  a `size_variation` outside of 0 to `average_size` (the rule of 2.13).
- A rejected PATCH of a toxic changes nothing. Toxiproxy applies the valid part.
- Adding, changing or removing a toxic never blocks on a receiver that does not read, or on a `reset_peer`
  whose timeout is running. That connection is still closed on time.
- `--seed` works: the random choices for a connection depend only on the seed, the proxy's name and the
  number of the connection.
- A request above 8 MiB gets a 413, and no request is handled before it has arrived completely. Responses are
  never chunked, and there are no metrics.
- The message of a 400 for an invalid body differs from Go's. `toxicity` is returned as it was sent, not in
  single precision. If two objects have the same key, the last one wins.
- Lines that end without a carriage return, and unknown HTTP methods, get a 400.
- A proxy that runs out of file descriptors resumes accepting when some are free. Toxiproxy never does.
"""

from cutheal.outcomes.errors import CuthealError

BACKEND = "embedded"
"""The name that `/version` reports."""

API_VERSION = "2.12.0"
"""The version of Toxiproxy whose API and behavior this backend implements."""


class ApiRefused(CuthealError):
    """An API request is rejected. The response has the exception's `status` and message."""

    status = 400
