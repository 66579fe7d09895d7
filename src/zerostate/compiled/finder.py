"""Imports the compiled form of a module, if there is one of exactly its source."""

import os
import sys
from collections.abc import Sequence
from functools import cache
from importlib import import_module
from importlib.machinery import EXTENSION_SUFFIXES, ExtensionFileLoader, ModuleSpec
from importlib.util import source_hash, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import Final

MODULES: Final = (
    "zerostate.telemetry.recorder.wire",
    "zerostate.telemetry.recorder.sanitised_strings",
    "zerostate.telemetry.recorder.pairs",
    "zerostate.telemetry.recorder.encode",
    "zerostate.stack.otlp.span_extents",
)
"""What is compiled, all together: these know each other's types, but no others."""

VARIABLE: Final = "ZEROSTATE_COMPILED"
"""The environment variable that turns compiled modules off, if it is 0."""

FOLDER: Final = Path(__file__).parent
"""Where compiled modules are."""

WHY_NOT: Final = "why_not.txt"
"""The file there that says why nothing could be compiled."""

_SUFFIX: Final = EXTENSION_SUFFIXES[0]


def install() -> None:
    """Let `MODULES` be imported compiled from now on."""
    if _Finder not in sys.meta_path:
        sys.meta_path.insert(0, _Finder)


def sources() -> list[Path]:
    """Return the source of each of `MODULES`."""
    root = FOLDER.parent.parent
    return [root.joinpath(*name.split(".")).with_suffix(".py") for name in MODULES]


def library_name() -> str:
    """Return the name of the library that `MODULES` are compiled into.

    It changes with each source, so that a library of other sources is never used.
    """
    digest = source_hash(b"\0".join(source.read_bytes() for source in sources()))
    return f"modules_{digest.hex()}"


def file_name(module: str) -> str:
    """Return the file of a compiled module.

    No other import than ours finds it, for that would prefer it to any newer source.
    """
    return f"{module}{_SUFFIX}"


@cache
def why_plain() -> str:
    """Return why `MODULES` run as plain Python; an empty text if they run compiled."""
    if os.environ.get(VARIABLE) == "0":
        return f"{VARIABLE} is 0"
    try:
        import_module(f"{__package__}.{library_name()}__mypyc")
    except ModuleNotFoundError:
        if any(FOLDER.glob(f"*{_SUFFIX}")):
            return "the source has changed since it was compiled"
        try:
            return (FOLDER / WHY_NOT).read_text()
        except OSError:
            return "it was not compiled for this Python"
    except (ImportError, OSError) as error:
        return f"what was compiled cannot be loaded: {error}"
    return ""


class _Finder:
    @staticmethod
    def find_spec(
        fullname: str,
        _path: Sequence[str] | None = None,
        _target: ModuleType | None = None,
    ) -> ModuleSpec | None:
        if fullname not in MODULES or why_plain():
            return None
        file = str(FOLDER / file_name(fullname))
        return spec_from_file_location(
            fullname, file, loader=ExtensionFileLoader(fullname, file)
        )
