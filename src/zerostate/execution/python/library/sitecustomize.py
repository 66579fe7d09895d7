"""Patches for the gaps of CPython on WASI. They are short, because each task compiles them."""

import os
import sys


def _find_and_load(name: str, importer: object) -> object:
    try:
        module = _original(name, importer)
    except ModuleNotFoundError:
        if name.partition(".")[0] in sys.stdlib_module_names and name[0] != "_":
            caller = sys._getframe().f_back  # noqa: SLF001  # inspect is slow to import
            if substitute := __import__("_unavailable").substitute(name, caller):
                return substitute
        raise
    if name == "asyncio.selector_events":
        # Only threads and signals need the socket pair that wakes the event loop.
        for method in ("_make_self_pipe", "_close_self_pipe", "_write_to_self"):
            setattr(module.BaseSelectorEventLoop, method, lambda _loop: None)
    elif name == "socket":
        vars(module).setdefault("gethostname", lambda: os.uname().nodename)
    return module


def _umask(mask: int) -> int:
    global _mask
    previous, _mask = _mask, mask & 0o777
    return previous


def _chown(*_args: object, **_options: object) -> None:
    """Do nothing, like `os.chmod`. tarfile calls this if the user is root."""


_mask = 0o022
_bootstrap = vars(sys.modules["_frozen_importlib"])
_original = _bootstrap["_find_and_load"]

if __name__ == "sitecustomize":
    # The user is root, because os.stat reports that owner for every file.
    vars(os).update(
        dict.fromkeys(("getuid", "geteuid", "getgid", "getegid", "getppid"), lambda: 0),
        getgroups=lambda: [0],
        getlogin=lambda: "root",
        umask=_umask,
        chown=_chown,
    )
    # Tracebacks and warnings skip frames with the file name of importlib.
    _find_and_load.__code__ = _find_and_load.__code__.replace(
        co_filename=_original.__code__.co_filename
    )
    # A finder's substitute would stay in sys.modules, and mislead later optional imports.
    _bootstrap["_find_and_load"] = _find_and_load
