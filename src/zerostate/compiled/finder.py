"""Import hook that loads a compiled module if it was built from the current source."""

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
    "zerostate.telemetry.profiling.frame_search",
    "zerostate.telemetry.sanitising.plain_values",
    "zerostate.telemetry.recorder.wire",
    "zerostate.telemetry.recorder.sanitised_strings",
    "zerostate.telemetry.recorder.pairs",
    "zerostate.telemetry.recorder.encode",
    "zerostate.stack.otlp.span_extents",
    "zerostate.stack.otlp.span_scanner",
    "zerostate.stack.otlp.wire_encode",
)
"""The modules compiled as one mypyc group; they share native types only with each other."""

VARIABLE: Final = "ZEROSTATE_COMPILED"
"""Environment variable that disables the compiled modules when set to 0."""

FOLDER: Final = Path(__file__).parent
"""Directory of the compiled modules."""

BUILD_ERROR_FILE: Final = "why_not.txt"
"""File in `FOLDER` that records why compilation failed."""

_SUFFIX: Final = EXTENSION_SUFFIXES[0]


def install() -> None:
    """Install the import hook for `MODULES`."""
    if _Finder not in sys.meta_path:
        sys.meta_path.insert(0, _Finder)


def sources() -> list[Path]:
    """Return the source paths of `MODULES`."""
    root = FOLDER.parent.parent
    return [root.joinpath(*name.split(".")).with_suffix(".py") for name in MODULES]


def library_name() -> str:
    """Return the name of the library that `MODULES` are compiled into.

    The name includes a hash of the sources, so a stale library is never loaded.
    """
    digest = source_hash(b"\0".join(source.read_bytes() for source in sources()))
    return f"modules_{digest.hex()}"


def file_name(module: str) -> str:
    """Return the file name of a compiled module.

    The name is hidden from the default finders, which would prefer it to newer source.
    """
    return f"{module}{_SUFFIX}"


@cache
def fallback_reason() -> str:
    """Return why `MODULES` run as pure Python, or an empty string if they are compiled."""
    if os.environ.get(VARIABLE) == "0":
        return f"{VARIABLE} is 0"
    try:
        import_module(f"{__package__}.{library_name()}__mypyc")
    except ModuleNotFoundError:
        if any(FOLDER.glob(f"*{_SUFFIX}")):
            return "the source has changed since it was compiled"
        try:
            return (FOLDER / BUILD_ERROR_FILE).read_text()
        except OSError:
            return "it was not compiled for this Python"
    except (ImportError, OSError) as error:
        return f"cannot load the compiled library: {error}"
    return ""


class _Loader(ExtensionFileLoader):
    def exec_module(self, module: ModuleType) -> None:  # type: ignore[explicit-override]  # setup.py has no typing_extensions
        super().exec_module(module)
        # mypyc sets its own loader. Python 3.15 warns whenever it formats a
        # traceback through a module whose loader differs from that of its spec.
        module.__loader__ = module.__spec__.loader if module.__spec__ else self


class _Finder:
    @staticmethod
    def find_spec(
        fullname: str,
        _path: Sequence[str] | None = None,
        _target: ModuleType | None = None,
    ) -> ModuleSpec | None:
        if fullname not in MODULES or fallback_reason():
            return None
        file = str(FOLDER / file_name(fullname))
        return spec_from_file_location(fullname, file, loader=_Loader(fullname, file))
