"""The colours of a terminal, and the syntax of the user's shell."""

import os
import re
import sys
from collections.abc import Mapping
from typing import Final, Literal, TextIO

Shell = Literal["posix", "powershell", "cmd"]

_PLAIN_ON_WINDOWS: Final = re.compile(r"[\w.:/\\=-]+")
_VIRTUAL_TERMINAL_PROCESSING: Final = 0x4


def enable_colours(stream: TextIO) -> bool:
    """Return whether `stream` shows ANSI colours, which a Windows console does on request."""
    if not stream.isatty() or os.environ.get("NO_COLOR"):
        return False
    if sys.platform == "win32":
        import ctypes  # noqa: PLC0415  # slow to import
        import msvcrt  # noqa: PLC0415  # only on Windows

        kernel, mode = ctypes.WinDLL("kernel32"), ctypes.c_uint32()
        handle = ctypes.c_void_p(msvcrt.get_osfhandle(stream.fileno()))
        return bool(
            kernel.GetConsoleMode(handle, ctypes.byref(mode))
            and kernel.SetConsoleMode(handle, mode.value | _VIRTUAL_TERMINAL_PROCESSING)
        )
    else:  # noqa: RET505  # mypy understands platform checks only with both branches
        return True


def user_shell(
    environ: Mapping[str, str] = os.environ, system: str = sys.platform
) -> Shell:
    # Git Bash sets MSYSTEM, and cmd.exe sets PROMPT.
    if system != "win32" or "MSYSTEM" in environ:
        return "posix"
    return "cmd" if "PROMPT" in environ else "powershell"


def quote(word: str, shell: Shell | None = None) -> str:
    """Quote an argument of a command that is printed for the user to run."""
    shell = shell or user_shell()
    if shell == "posix":
        import shlex  # noqa: PLC0415  # rarely needed

        return shlex.quote(word)
    if _PLAIN_ON_WINDOWS.fullmatch(word):
        return word
    return f'"{word}"' if shell == "cmd" else _literal(word)


def with_variables(
    variables: Mapping[str, str], command: str, shell: Shell | None = None
) -> str:
    """Return a command line that sets environment variables and then runs `command`."""
    match shell or user_shell():
        case "posix":
            steps = [f"{k}={quote(v, 'posix')} " for k, v in variables.items()]
        case "powershell":
            steps = [f"$env:{k}={_literal(v)}; " for k, v in variables.items()]
        case _:
            steps = [f'set "{k}={v}" && ' for k, v in variables.items()]
    return "".join(steps) + command


def _literal(text: str) -> str:
    # PowerShell also ends a string at a typographic quotation mark.
    return "'" + re.sub("['\u2018-\u201b]", r"\g<0>\g<0>", text) + "'"
