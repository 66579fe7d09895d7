"""Modules that the fork server imports on behalf of its children."""

import gc
from importlib import import_module

gc.disable()

from zerostate.cli.demo.network import LAZY_IMPORTS  # noqa: E402  # it makes no garbage

MODULES = (
    "zerostate.cli.main",
    "zerostate.node.app",
    "pyarrow.acero",
    "pyarrow.dataset",
    "kit.processes.forked",
    "kit.processes.shared_fork_server",
    *(module for modules in LAZY_IMPORTS.values() for module in modules),
)

for module in MODULES:
    import_module(module)

# Garbage collection would touch these objects and copy their pages into each child.
gc.freeze()
gc.enable()
