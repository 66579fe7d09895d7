"""Substitutes for standard modules that the sandbox lacks. Most fail when they are used."""

# The sandbox lacks typing_extensions, and Python 3.11 lacks typing.override.
# mypy: disable-error-code="explicit-override"
import os
import sys
from types import CodeType, FrameType, ModuleType

MODULES = (
    *("concurrent.futures.process", "concurrent.futures.thread", "ctypes", "curses"),
    *("fcntl", "lzma", "mmap", "multiprocessing", "pty", "readline"),
    *("resource", "rlcompleter", "ssl", "syslog", "termios", "tkinter", "tty"),
    *("venv", "webbrowser"),
)
"""Modules that a program may expect on any Linux system."""

_ROOT = {"name": "root", "passwd": "x"}
_ACCOUNTS = {
    "pwd": _ROOT | {"uid": 0, "gid": 0, "gecos": "", "dir": "/", "shell": ""},
    "grp": _ROOT | {"gid": 0, "mem": []},
}

_C_TYPES_BY_SIZE = {
    1: "bool byte char int8 ubyte uint8",
    2: "int16 short uint16 ushort",
    4: "char_p float int int32 long size_t ssize_t uint uint32 ulong void_p wchar wchar_p",
    8: "double int64 longlong uint64 ulonglong",
}


class Placeholder(type):
    """The type of a substitute's attributes.

    They are exception classes, so that they are valid as bases, in annotations and in
    ``except`` clauses.
    """

    _missing_module: str

    def __getattr__(cls, name: str) -> "Placeholder":
        return _placeholder(cls._missing_module, cls.__name__, name)

    def __call__(cls, *_args: object, **_kwargs: object) -> object:
        raise ModuleNotFoundError(
            f"No module named {cls._missing_module!r}: {cls.__name__} is not available"
            " in the sandbox; avoid it, or do this step outside the task",
            name=cls._missing_module,
        )

    # A placeholder for a constant must not pass for a value.
    __bool__ = __index__ = __iter__ = __str__ = __call__  # type: ignore[assignment]  # raises


def substitute(name: str, importer: FrameType | None) -> ModuleType | None:
    """Return a substitute for the missing module `name`, or None if the import must fail."""
    if name in _ACCOUNTS:
        return sys.modules.setdefault(name, _account_database(name))
    if not any(f"{name}.".startswith(f"{module}.") for module in MODULES):
        return None
    while importer and importer.f_code.co_filename == "<frozen importlib hook>":
        importer = importer.f_back  # the trial run of an image wraps __import__
    # importlib expects the module in sys.modules, and import_module is used for probing.
    if importer is None or _is_importlib(importer) or _is_optional(importer):
        return None
    module = ModuleType(name)
    vars(module)["__getattr__"] = lambda attribute: _placeholder(name, name, attribute)
    if name == "ctypes":
        vars(module)["sizeof"] = _sizeof
    elif name == "multiprocessing":
        # Programs call these before they decide whether to start processes.
        vars(module).update(cpu_count=os.cpu_count, freeze_support=lambda: None)
    return module


def _account_database(name: str) -> ModuleType:
    """Return the module ``pwd`` or ``grp``, whose only entry is root."""
    prefix, fields = name[:2], _ACCOUNTS[name]
    kind, id_field = ("passwd", "uid") if name == "pwd" else ("group", "gid")
    entry_type = __import__("collections").namedtuple(
        f"struct_{kind}", [f"{prefix}_{field}" for field in fields], module=name
    )
    entry = entry_type(*fields.values())
    module = ModuleType(name)
    module.__spec__ = sys.modules["_frozen_importlib"].ModuleSpec(name, None)
    vars(module).update(
        {
            entry_type.__name__: entry_type,
            f"get{prefix}{id_field}": {fields[id_field]: entry}.__getitem__,
            f"get{prefix}nam": {fields["name"]: entry}.__getitem__,
            f"get{prefix}all": lambda: [entry],
        }
    )
    return module


def _placeholder(module: str, owner: str, name: str) -> Placeholder:
    if name.startswith("_"):
        raise AttributeError(f"{owner}.{name} is not available in the sandbox")
    return Placeholder(f"{owner}.{name}", (Exception,), {"_missing_module": module})


def _sizeof(c_type: Placeholder) -> object:
    """Return the size of a scalar on wasm32; packages derive integer limits from it."""
    for size_bytes, names in _C_TYPES_BY_SIZE.items():
        if c_type.__name__.removeprefix("ctypes.c_") in names.split():
            return size_bytes
    return _placeholder("ctypes", "ctypes", "sizeof")()


def _is_optional(frame: FrameType | None) -> bool:
    """Return whether the importing package handles a failure, and so may have a fallback."""
    importing_package = None
    while frame is not None:
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        if package not in sys.stdlib_module_names and not _is_importlib(frame):
            importing_package = importing_package or package
            if package != importing_package:
                return False
        if not _is_importlib(frame) and _has_handler(frame.f_code, frame.f_lasti):
            return True
        if package == "__main__" and frame.f_code.co_name == "<module>":
            return False  # in an image, the caller reports the script's exceptions
        frame = frame.f_back
    return False


def _is_importlib(frame: FrameType) -> bool:
    return frame.f_code.co_filename.startswith("<frozen importlib")


def _has_handler(code: CodeType, offset: int) -> bool:
    """Return whether the instruction at `offset` is in a ``try`` or ``with`` statement."""
    # The dis module could parse the table, but shutil and pathlib would then import it.
    numbers, number = [], 0
    for byte in code.co_exceptiontable:
        number = number << 6 | byte & 0x3F
        if not byte & 0x40:
            numbers.append(number)
            number = 0
    # An entry has a start, a length, a target and a depth, and counts two-byte units.
    ranges = zip(numbers[::4], numbers[1::4], strict=True)
    return any(start <= offset // 2 < start + length for start, length in ranges)
