"""References to the user's Python functions, which a node's process can import again.

A module is imported by name if that name resolves to the same file, and from its file otherwise. This also
finds test modules, which pytest imports under names of its own.
"""

import importlib.util
import inspect
import json
import sys
from collections.abc import Callable
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

import msgspec

from cutheal.execution.signatures import signature_of
from cutheal.harness.programs.protocol import ProgramError
from cutheal.outcomes.errors import CuthealError

_EXPECTED = 'expected a module-level name, such as "package.module:name" or "path/to/file.py:name"'

EXPECTED_FACTORY = (
    "Wsgi: expected a factory, got the application itself; write `def make_app(node): return app` at the top "
    "level of a module, and pass Wsgi(make_app)"
)


class CodeNotFound(CuthealError):
    """A reference does not resolve to a suitable object. The message is one line."""


class Code(msgspec.Struct, frozen=True):
    """A reference to a module-level object, with the `sys.path` that is needed to import it."""

    module: str
    function: str
    file: str | None = None
    sys_path: tuple[str, ...] = msgspec.field(default_factory=lambda: tuple(sys.path))
    is_of_object: bool = False
    """Whether the user has passed the function itself, and so has not chosen `file`."""
    preferred_directories: tuple[str, ...] = ()
    """A module of the same name in one of these takes the place of `file`."""

    def to_json(self) -> str:
        """Serialize the reference, to pass it to another process."""
        return json.dumps(msgspec.structs.asdict(self))

    @classmethod
    def from_json(cls, text: str) -> Code:
        """Deserialize the result of `to_json`."""
        return msgspec.convert(json.loads(text), cls)


def code_of(target: Callable[..., Any] | str) -> Code:
    """Return a reference to a function, given the function itself or its name.

    Raises:
        ProgramError: It is a lambda, a method or a nested function, or the name is malformed.
    """
    if isinstance(target, str):
        return _parse_name(target)
    name = getattr(target, "__qualname__", "")
    module = getattr(target, "__module__", "")
    if not name.isidentifier() or module not in sys.modules:
        raise ProgramError(f"{_EXPECTED}, got {target!r}, which a node's process cannot import")
    file = getattr(sys.modules[module], "__file__", None)
    return Code(module, name, str(Path(file).resolve()) if file else None, is_of_object=True)


def is_application(target: Any) -> bool:
    """Return whether something needs the two arguments of a WSGI application, or the three of an ASGI one."""
    try:
        parameters = signature_of(target, follow_wrapped=False).parameters.values()
    except TypeError, ValueError:
        return False
    required = [p.name for p in parameters if p.default is p.empty and p.kind <= p.POSITIONAL_OR_KEYWORD]
    # A function with other names for them is more likely a factory with too many parameters.
    return len(required) > 1 and (
        not inspect.isfunction(target) or "env" in required[0] or "scope" in required
    )


def load(code: Code) -> Any:
    """Import the referenced object, or raise CodeNotFound. Exceptions from its module propagate."""
    sys.path.extend(entry for entry in code.sys_path if entry not in sys.path)
    module = _import(code)
    if not hasattr(module, code.function):
        defined = [name for name, value in vars(module).items() if _is_defined_in(module, name, value)]
        raise CodeNotFound(
            f"{code.file or code.module} has no {code.function}; it defines {', '.join(defined) or 'nothing'}"
        )
    return getattr(module, code.function)


def load_function(code: Code) -> Callable[..., Any]:
    """Import the referenced object like `load`, and check that it is callable."""
    loaded = load(code)
    if not callable(loaded):
        raise CodeNotFound(f"{code.function}: expected a function, got {loaded!r}")
    return loaded  # type: ignore[no-any-return]


def _parse_name(name: str) -> Code:
    module, _, function = name.rpartition(":")
    is_file = module.endswith(".py")
    is_module = all(part.isidentifier() for part in module.split("."))
    if not function.isidentifier() or not (is_file or is_module):
        raise ProgramError(f"{_EXPECTED}, got {name!r}")
    if not is_file:
        return Code(module, function)
    file = Path(module).resolve()
    if not file.is_file():
        raise ProgramError(f"{name!r}: the file {file} does not exist")
    return Code(file.stem, function, str(file))


def _import(code: Code) -> ModuleType:
    by_name = _find_spec(code.module)
    if by_name is not None and (code.file in (None, by_name.origin) or _is_preferred(by_name, code)):
        return importlib.import_module(code.module)
    if code.file is None:
        first_entries = ", ".join(filter(None, code.sys_path[:3]))
        raise CodeNotFound(f"there is no module {code.module!r} on sys.path ({first_entries}, ...)")
    spec = importlib.util.spec_from_file_location(code.module, code.file)
    if spec is None or spec.loader is None or not Path(code.file).is_file():
        raise CodeNotFound(f"{code.file} cannot be imported as Python")
    sys.modules[code.module] = module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def _is_preferred(found: ModuleSpec, code: Code) -> bool:
    stems = [Path(directory, *code.module.split(".")).resolve() for directory in code.preferred_directories]
    files = [file for stem in stems for file in (stem.with_suffix(".py"), stem / "__init__.py")]
    return found.origin is not None and Path(found.origin).resolve() in files


def _find_spec(module: str) -> ModuleSpec | None:
    try:
        return importlib.util.find_spec(module)
    except ModuleNotFoundError, ValueError:  # the parent package is missing, or the module is `__main__`
        return None


def _is_defined_in(module: ModuleType, name: str, value: object) -> bool:
    if isinstance(value, type | FunctionType):
        return value.__module__ == module.__name__
    return not name.startswith("_") and not isinstance(value, ModuleType)
