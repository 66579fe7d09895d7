"""Installation hints for commands whose optional dependencies are missing.

This module imports no third-party package, because any of them may be missing.
"""

import importlib.util
import sys
from collections.abc import Sequence
from typing import Final

from zerostate._base.platform.installation import install_command
from zerostate._base.platform.peers import require_linux
from zerostate.errors import UnsupportedPlatformError

MISSING_PACKAGE: Final = "missing_package"

_EXTRAS: Final = {
    "up": "stack",
    "alerts": "stack",
    "config": "stack",
    "demo": "node,stack",
    "trace verify": "cli,node",
    "trace import": "stack",
    "trace export": "stack",
    "mcp": "mcp",
    "node": "cli,node",
    "guild": "cli,node",
    "task": "cli,node",
    "watchtower": "cli,node",
    "channel": "cli,node",
    "key": "cli,node",
}
"""Required extras by command prefix."""

_EXTRAS_OF_MODULES: Final = {"clickhouse_connect": "stack,clickhouse"}
"""Required extras for modules that only some options need."""

_ANY_COMMAND: Final = "cli"

_NEWEST_PEER_PYTHON: Final = (3, 13)
"""Newest Python version that the ``node`` extra supports; see pyproject.toml."""

_EVIDENCE_MODULES: Final = {"base58", "eth_keys", "google", "nacl", "sha3"}
"""Dependencies of ``trace verify`` without ``--chain``, also in the ``stack`` extra."""


def check_system(arguments: Sequence[str]) -> None:
    """Raise `UnsupportedPlatformError` if a command line needs peers and this is not Linux."""
    needs_peers = "node" in _EXTRAS.get("".join(arguments[:1]), "").split(",")
    # A receipt can be verified without the sandbox.
    is_exempt = list(arguments[:2]) == ["task", "verify"]
    if needs_peers and not is_exempt and {"-h", "--help"}.isdisjoint(arguments):
        require_linux()


def require_modules(*names: str) -> None:
    """Raise `ModuleNotFoundError` if a module is missing, without importing any.

    Used by commands whose child processes do the importing.
    """
    for name in names:
        if importlib.util.find_spec(name) is None:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)


def missing_package(
    error: Exception,
    arguments: Sequence[str],
    python: tuple[int, int] = sys.version_info[:2],
    system: str = sys.platform,
) -> str | None:
    """Return an installation hint if `error` is a missing third-party module, otherwise None.

    `arguments` is the command line without the program name.
    """
    if not isinstance(error, ModuleNotFoundError):
        return None
    module = (error.name or "").partition(".")[0]
    if module in {"", "zerostate", *sys.stdlib_module_names}:
        return None
    words = [word for word in arguments if not word.startswith("-")]
    command = " ".join(words[:2])
    extras = (
        _EXTRAS_OF_MODULES.get(module)
        or _EXTRAS.get(command)
        or _EXTRAS.get(command.partition(" ")[0])
    )
    invocation = " ".join(["zerostate", *words[:1]])
    has_peers = python <= _NEWEST_PEER_PYTHON and system == "linux"
    if not has_peers and "node" in (extras or "").split(","):
        if command != "trace verify" or module not in _EVIDENCE_MODULES:
            try:
                require_linux(system)
            except UnsupportedPlatformError as unsupported:
                return str(unsupported)
            newest = ".".join(map(str, _NEWEST_PEER_PYTHON))
            return (
                f"{invocation} requires the 'node' extra, which supports Python 3.11 to {newest}; "
                f"this is Python {python[0]}.{python[1]}: install ZeroState "
                f"with the extras [{extras}] in a Python {newest} environment"
            )
        extras = "stack"
    return (
        f"{invocation} requires {module}, which is not installed; run: "
        + install_command(extras or _ANY_COMMAND)
    )
