"""`cutheal doctor`: check whether this machine can run clusters, and advise on each problem.

`tools`, `limits` and `leftovers` hold the checks. Each check returns a `MachineFinding`, which `command`
prints.
"""
