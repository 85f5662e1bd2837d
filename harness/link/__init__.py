"""The `link` fixture's machinery: a faulty network path to a server that cutheal does not run.

`link` has the public class and `registry` hands out its instances. `rules` turns the arguments of a cut into
a rule, `injector` applies and heals it, and `proxy` is the process that carries the traffic.
"""
