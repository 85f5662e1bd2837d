"""The test harness: it starts systems under test, injects faults, and checks the results."""

if __name__ == "harness":
    # An editable install puts the checkout on sys.path, where this package would hide a project's own
    # directory of the same name that has no __init__.py.
    from pkgutil import extend_path

    __path__ = extend_path(__path__, __name__)[1:]
