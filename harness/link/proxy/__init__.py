"""The proxy process behind `link`: a TCP proxy that can drop packets and fault single requests.

`commands` is what the test process sends it, and `main` executes them. `proxied_link` applies fault rules to
the `connection`s of one link, each of which has a `pipe` for either direction. `listeners`, `refusals` and
`sock_diag` are the Linux-specific parts.
"""
