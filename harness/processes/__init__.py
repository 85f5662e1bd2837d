"""processes: one launcher per pytest worker owns every process of its clusters, and outlives nobody.

`handle`, `process` and `logs` are what the pytest process sees, `launcher` is the program on the other side,
`protocol` what they say to each other, `child` what a process does before it is what it was started for,
`kernel` is what only Linux has.

`__init__.pyi` lists the names; each is loaded when it is asked for, for most processes need `kernel` alone.
"""

from lazy_loader import attach_stub

__getattr__, __dir__, __all__ = attach_stub(__name__, __file__)
