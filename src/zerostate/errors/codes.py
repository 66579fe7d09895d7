"""The set of error codes, collected from the exception classes."""

from typing import Final

from zerostate.errors import base, cli, execution, guild, node, p2p, payment, stack

_MODULES: Final = (base, cli, execution, guild, node, p2p, payment, stack)

_CLASSES: Final = [
    cls
    for module in _MODULES
    for cls in vars(module).values()
    if isinstance(cls, type) and issubclass(cls, base.ZeroStateError)
]

ERROR_CODES: Final = frozenset(cls.code for cls in _CLASSES)
"""All values of ``error.type`` for ZeroState exceptions."""

for _class in _CLASSES:
    # Show the public import path in logs, pickles and tracebacks.
    _class.__module__ = __package__
