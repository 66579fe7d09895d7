"""The semantic convention registry, loaded with the generator's own code."""

import importlib.util
import sys
from functools import cache
from types import ModuleType
from typing import Any

from architecture.repository import ROOT

TOOL = ROOT / "tools/generators/semconv_registry.py"


def registry_tool() -> ModuleType:
    """Import tools/generators/semconv_registry.py, which is not in a package."""
    name = TOOL.stem
    if name not in sys.modules:
        spec = importlib.util.spec_from_file_location(name, TOOL)
        module = importlib.util.module_from_spec(spec)
        # Register the module first: dataclasses look it up during execution.
        sys.modules[name] = module
        spec.loader.exec_module(module)
    return sys.modules[name]


@cache
def registry() -> Any:
    """Return the registry; cached, because loading takes half a second."""
    return registry_tool().load()
