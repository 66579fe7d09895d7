"""What the interpreter's command line reveals about a program."""

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

SERVER_PACKAGES: Final = frozenset(
    {
        "cheroot",
        "daphne",
        "granian",
        "gunicorn",
        "hypercorn",
        "sanic",
        "tornado",
        "uvicorn",
        "waitress",
        "werkzeug",
    }
)

_SERVER_COMMANDS: Final = SERVER_PACKAGES.union(
    {"dramatiq", "pyuwsgi", "remoulade", "uwsgi", "waitress-serve"}
)

_SERVER_SUBCOMMANDS: Final = {
    "celery": {"worker", "beat"},
    "django": {"runserver"},
    "django-admin": {"runserver"},
    "fastapi": {"dev", "run"},
    "flask": {"run"},
    "manage": {"runserver"},
    "rq": {"worker"},
    "taskiq": {"worker", "scheduler"},
}

TEST_RUNNERS: Final = frozenset({"_pytest", "coverage", "pytest", "unittest"})

RUNNERS: Final = frozenset(
    {
        *TEST_RUNNERS,
        "zerostate",
        *_SERVER_COMMANDS,
        *_SERVER_SUBCOMMANDS,
    }
)
"""Packages whose commands run an application that is not their own."""

_GENERIC_NAMES: Final = frozenset(
    {"__main__", "api", "app", "application", "asgi", "config", "core", "main"}
    | {"manage", "pytest", "run", "server", "src", "unittest", "wsgi"}
    | {*_SERVER_COMMANDS, *_SERVER_SUBCOMMANDS}
)
"""Names that many projects share, and that therefore identify no service."""

_HELPER_CODE: Final = re.compile(r"from [\w.]*\.(resource|semaphore)_tracker import ")
_WORKER_CODE: Final = re.compile(r"from (multiprocessing|billiard)\.")

_LAUNCHER_SUFFIX: Final = re.compile(r"(\.exe|-script\.pyw?)$", re.IGNORECASE)

_OPTIONS_WITH_VALUE: Final = ("-W", "-X", "--check-hash-based-pycs")


class Program(NamedTuple):
    """A Python program. Its arguments are not kept, because they may be secret.

    Attributes:
        name: The file name of the script, or the name of the module.
        service: The default service name.
        is_worker: Whether a process pool started it.
        is_internal: Whether it runs no application code.
        package: The top-level package of ``-m``, or of the application of a server.
    """

    name: str
    service: str
    is_server: bool = False
    is_worker: bool = False
    is_internal: bool = False
    package: str = ""


def describe_program(interpreter_arguments: Sequence[str]) -> Program:
    """Describe the program of a process, given its ``sys.orig_argv``."""
    # uWSGI sets this variable, and embeds Python without a command line.
    if not any(interpreter_arguments) and "UWSGI_RELOADS" in os.environ:
        return _program("uwsgi", "uwsgi", ())
    words = list(interpreter_arguments[1:])
    while words and words[0].startswith("-") and words[0] != "-":
        option = words.pop(0)
        if option in _OPTIONS_WITH_VALUE:
            del words[:1]
        elif option.startswith(("-W", "-X", "--")):
            continue
        elif "m" in option:
            module = option.partition("m")[2] or "".join(words[:1])
            if ".loky.backend." in f".{module}":  # the pool of joblib
                return Program(module, "python", is_worker=True)
            package = module.partition(".")[0]
            return _program(module, package, words, package)
        elif "c" in option:
            code = "".join(words[:1])
            return Program(
                "python -c",
                "python",
                is_worker=bool(_WORKER_CODE.search(code)),
                is_internal=bool(_HELPER_CODE.match(code)),
            )
    if not words or words[0] == "-":
        return Program("python", "python")
    path = Path(words[0]).absolute()
    # On Windows, a console script is ``NAME.exe``, or its launcher runs ``NAME-script.py``.
    name = _LAUNCHER_SUFFIX.sub("", path.name) if os.name == "nt" else path.name
    return _program(name, Path(name).stem, words[1:])


def _program(
    name: str, command: str, arguments: Sequence[str], package: str = ""
) -> Program:
    is_server = command in _SERVER_COMMANDS or not _SERVER_SUBCOMMANDS.get(
        command, set()
    ).isdisjoint(arguments)
    # The module of ``orders:app`` says more than the server's name.
    service = _application(arguments) if is_server else None
    return Program(name, service or command, is_server, package=service or package)


def _application(arguments: Sequence[str]) -> str | None:
    for previous, word in zip(["", *arguments], arguments, strict=False):
        module, _, attribute = word.removeprefix("--app=").partition(":")
        is_named = (
            attribute.partition("(")[0].isidentifier()
            or module.endswith((".asgi", ".wsgi"))
            or previous in {"-A", "--app"}
            or word.startswith("--app=")
        )
        if is_named and module.replace(".", "_").isidentifier():
            return module.partition(".")[0]
    return None


def service_name(program: Program, script: str) -> str:
    """Return the program's default service name, or its project's if that is generic.

    Args:
        script: The value of ``sys.argv[0]``.
    """
    if program.service not in _GENERIC_NAMES:
        return program.service
    import tomllib  # noqa: PLC0415  # only for these names

    # An installed command is not inside the project, but is started from there.
    start = Path(script).resolve().parent if script.endswith(".py") else Path.cwd()
    for directory in (start, *start.parents):
        with suppress(OSError, ValueError, KeyError, TypeError):
            settings = tomllib.loads((directory / "pyproject.toml").read_text("utf-8"))
            return str((settings.get("project") or settings["tool"]["poetry"])["name"])
        if os.path.exists(directory / ".git"):  # noqa: PTH110  # never raises
            break
    names = (path.name for path in (start, start.parent))
    return next((n for n in names if n and n not in _GENERIC_NAMES), program.service)
