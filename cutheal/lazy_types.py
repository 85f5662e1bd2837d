"""The types that public signatures name, but that take long to import or belong to an optional part.

Each is imported when it is first used, so `typing.get_type_hints` resolves the annotation "lazy_types.Store".
"""

from cutheal.stub_exports import StubExports

__getattr__ = StubExports("cutheal", __file__).load
