"""Time dilation and clock skew for unmodified programs, on Linux x86-64.

`dilation` runs programs under `timeshim`, a small tracer that scales their clocks and timeouts. Its source is
in `shim/`. `skew` shifts only the wall clock of a stopped process, without a tracer.
"""
