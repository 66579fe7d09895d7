"""Pure-Python copies of the compiled modules."""

import sys
from importlib.util import module_from_spec, spec_from_file_location
from types import ModuleType
from unittest.mock import patch

from zerostate.compiled.finder import MODULES, sources


def plain_modules() -> dict[str, ModuleType]:
    """Return new copies of `MODULES` from their sources, by name."""
    plain = {}
    with patch.dict(sys.modules):
        for name, source in zip(MODULES, sources(), strict=True):
            spec = spec_from_file_location(name, source)
            assert spec is not None
            assert spec.loader is not None
            plain[name] = sys.modules[name] = module_from_spec(spec)
            spec.loader.exec_module(plain[name])
    return plain
