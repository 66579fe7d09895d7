"""What to install when a command needs a package that is not there.

Loaded before anything that may be missing, so it imports the standard library only.
"""

import importlib.util
import sys
from collections.abc import Sequence
from typing import Final

MISSING_PACKAGE: Final = "missing_package"
"""Code of the failure that `missing_package` describes."""

_EXTRAS: Final = {
    "up": "stack",
    "alerts": "stack",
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
"""Extras of this package that commands need, by how their command lines begin."""

_EXTRAS_OF_MODULES: Final = {"clickhouse_connect": "stack,clickhouse"}
"""Extras for modules that a command needs only for some of its options."""

_ANY_COMMAND: Final = "cli"

_NEWEST_PEER_PYTHON: Final = (3, 13)
"""On later versions the extra ``node`` installs nothing; pyproject.toml has the reason."""

_EVIDENCE_MODULES: Final = {"base58", "eth_keys", "google", "nacl", "sha3"}
"""What ``trace verify`` needs without ``--chain``; the extra ``stack`` has them too."""


def require_modules(*names: str) -> None:
    """Check that modules can be imported, without the time that importing them takes.

    For commands that leave the importing to processes of theirs.

    Raises:
        ModuleNotFoundError: One is not installed.
    """
    for name in names:
        if importlib.util.find_spec(name) is None:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)


def missing_package(
    error: Exception,
    arguments: Sequence[str],
    python: tuple[int, int] = sys.version_info[:2],
) -> str | None:
    """Return what to install, in one line; None if no package of others' is missing.

    Args:
        error: What importing a command, or running it, has raised.
        arguments: The command line, without the program's name.
        python: Major and minor version of the interpreter.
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
    called = " ".join(["zerostate", *words[:1]])
    if python > _NEWEST_PEER_PYTHON and "node" in (extras or "").split(","):
        if command != "trace verify" or module not in _EVIDENCE_MODULES:
            newest = ".".join(map(str, _NEWEST_PEER_PYTHON))
            return (
                f"{called} needs the extra 'node', which supports Python 3.11 to {newest}; "
                f"this is Python {python[0]}.{python[1]}: install 'zerostate[{extras}]' "
                f"in a Python {newest} environment"
            )
        extras = "stack"
    return (
        f"{called} needs the module {module}, which is not installed: "
        f"pip install 'zerostate[{extras or _ANY_COMMAND}]'"
    )
