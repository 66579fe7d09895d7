"""Temporary stub modules, to skip slow imports of unused parts of a library."""

import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from types import ModuleType
from typing import Never


class Stub(Exception):  # noqa: N818  # may appear in `except` clauses
    """A placeholder for a stubbed class or function. Calling it raises."""

    def __new__(cls, *_arguments: object, **_options: object) -> Never:
        raise NotImplementedError(
            "this part of the library is stubbed out and not loaded"
        )


@contextmanager
def stub_modules(modules: Mapping[str, Mapping[str, object]]) -> Iterator[None]:
    """Install stub modules for the duration of the block.

    Modules imported inside the block keep their references to the stubs; later imports
    get the real modules. A module that is already loaded is not replaced.

    Args:
        modules: The attributes of each stub, by fully qualified module name.
    """
    stubbed = [name for name in modules if name not in sys.modules]
    for name in stubbed:
        module = ModuleType(name)
        module.__dict__.update(modules[name])
        sys.modules[name] = module
    try:
        yield
    finally:
        for name in stubbed:
            sys.modules.pop(name, None)
