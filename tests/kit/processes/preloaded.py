"""What the process that forks our commands loads, so that none of its forks has to."""

import gc
from importlib import import_module

gc.disable()

from zerostate.cli.demo.network import LOADED_LATER  # noqa: E402  # it makes no garbage

MODULES = (
    "zerostate.cli.main",
    "zerostate.node.app",
    "pyarrow.acero",
    "pyarrow.dataset",
    "kit.processes.forked",
    "kit.processes.shared_nursery",
    *(module for modules in LOADED_LATER.values() for module in modules),
)

for module in MODULES:
    import_module(module)

# Looking for garbage among all this would copy it into each fork.
gc.freeze()
gc.enable()
