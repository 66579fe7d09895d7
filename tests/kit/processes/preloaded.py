"""Modules that the fork server imports on behalf of its children."""

import gc
from importlib import import_module

gc.disable()

from zerostate.cli.demo.network import LAZY_IMPORTS  # noqa: E402  # it makes no garbage

MODULES = (
    "zerostate.cli.main",
    "zerostate.node.app",
    "zerostate.cli.task.client",
    "zerostate.stack.__main__",
    "zerostate.telemetry.log_export.logger_provider",
    "anyio._backends._asyncio",
    "httpcore",
    "httpx",
    "pyarrow.acero",
    "pyarrow.dataset",
    "kit.processes.forked",
    "kit.processes.shared_fork_server",
    *(module for modules in LAZY_IMPORTS.values() for module in modules),
)

for module in MODULES:
    import_module(module)

# The parser is cached, and takes longer to build than most commands take to run.
import_module("zerostate.cli.main")._command()

# Garbage collection would touch these objects and copy their pages into each child.
gc.freeze()
gc.enable()
