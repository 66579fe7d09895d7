"""The command line of ``zerostate run``, which replaces itself with the program.

The program therefore keeps the terminal, signals, its exit code and, except on Windows,
the process id.
"""

import argparse
import os
from collections.abc import Sequence
from pathlib import Path
from time import monotonic
from typing import Final
from urllib.parse import urlsplit

from zerostate._base import run_files
from zerostate._base.loopback import is_loopback
from zerostate._base.platform.programs import replace_process
from zerostate._base.url_credentials import without_credentials
from zerostate.cli.run import interpreter
from zerostate.cli.run.messages import claim_stderr, note
from zerostate.cli.run.settings import RunSettings
from zerostate.cli.run.stack_address import (
    ABOUT_PATH,
    DISCOVERY_TIMEOUT_S,
    LOOPBACK_CONNECT_TIMEOUT_S,
    receiver_in,
    request_headers,
)
from zerostate.errors import ConfigError

DEFAULT_UI_URL: Final = "http://127.0.0.1:16686"

MAX_ABOUT_BYTES: Final = 1 << 20

_EXIT_INPUT: Final = 2
_EXIT_NOT_EXECUTABLE: Final = 126
_EXIT_NOT_FOUND: Final = 127

_LIBRARY_PATH: Final = "_ZEROSTATE_RUN_PATH"
_ENDPOINT: Final = "OTEL_EXPORTER_OTLP_ENDPOINT"
_TRACES_ENDPOINT: Final = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"
_PROTOCOL: Final = "OTEL_EXPORTER_OTLP_PROTOCOL"
_DEFAULT_RECEIVER: Final = "http://127.0.0.1:4318"

_DEFAULTS: Final = {
    "OTEL_BSP_SCHEDULE_DELAY": "500",
    "ZEROSTATE_STACK_SAMPLING": "true",
    # Without these, uWSGI's workers never export, or repeat each other's span ids.
    "UWSGI_ENABLE_THREADS": "1",
    "UWSGI_PY_CALL_UWSGI_FORK_HOOKS": "1",
}


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="zerostate run",
        usage="%(prog)s [OPTIONS] (SCRIPT | -m MODULE | COMMAND) [ARGUMENTS]",
        description="Trace an unmodified Python program. Without a running stack, the"
        " trace is printed as a tree when the program exits.",
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("--service", metavar="NAME", help="Service name. Default: the program's name.")
    add(
        "--url",
        default=os.environ.get("ZEROSTATE_URL"),
        help=f"URL of the stack's web UI. Default: $ZEROSTATE_URL, or {DEFAULT_UI_URL}.",
    )
    add(
        "--endpoint",
        metavar="URL",
        help=f"OTLP endpoint. Default: ${_ENDPOINT}, or the receiver of the stack.",
    )
    add("--tree", action="store_true", help="Print the trace instead of exporting it.")
    add(
        "--output",
        metavar="FILE",
        help="Write the spans to FILE as OTLP JSON lines, for `zerostate diff`. They are"
        " exported too only with --endpoint.",
    )
    add(
        "--job",
        metavar="MODULE:FUNCTION",
        type=_job_name,
        action="append",
        default=[],
        help="Give each call of this function or method its own trace. May be repeated.",
    )
    add(
        "--root-span",
        action=argparse.BooleanOptionalAction,
        help="Wrap the program in one span. Default: unless it is a server.",
    )
    add(
        "--stack-sampling",
        action=argparse.BooleanOptionalAction,
        help="Sample the stacks of slow spans. Default: on.",
    )
    add("-m", dest="module", nargs=argparse.REMAINDER, help="Run a module.")
    add("program", nargs=argparse.REMAINDER, help=argparse.SUPPRESS)
    return parser


def _job_name(text: str) -> tuple[str, str]:
    """Return the module and the function. The module may be given as the path of its file."""
    module, _, function = text.strip().removesuffix("()").rpartition(":")
    if module.endswith(".py"):
        path = Path(os.path.normpath(module.removesuffix(".py")))
        parts = [part for part in path.parts if part not in {"..", path.anchor}]
        module = ".".join(parts).removesuffix(".__init__")
    is_module = all(module.split(".")) and not {"/", "\\", ":"} & set(module)
    if not is_module or not all(map(str.isidentifier, function.split("."))):
        raise argparse.ArgumentTypeError(
            f"{text!r} is not of the form MODULE:FUNCTION, such as shop.tasks:send_mail or"
            " worker.py:Worker.handle"
        )
    return module, function


def main(arguments: Sequence[str], *, own_python: bool = False) -> int:
    """Execute the program; return an exit code only if that fails."""
    environment = interpreter.own_environment()
    if not own_python:
        environment = interpreter.choose_environment()
    if interpreter.has_other_zerostate(environment):
        # The program will import that one, which must understand the settings.
        _offer_libraries()
        return _execute([environment.python, "-m", "zerostate.run", *arguments])
    parser = _parser()
    options = parser.parse_args(arguments)
    words: list[str] = options.program
    if options.module:
        words = ["python", "-m", *options.module, *words]
    elif words[:1] == ["--"]:
        del words[0]
    if not words:
        parser.error("expected a script, -m and a module, or a command")
    command = interpreter.resolve_command(words, environment)
    if command is None:
        note(f"{words[0]}: no such script or command")
        return _EXIT_NOT_FOUND
    try:
        settings = _choose_destination(options)
    except ConfigError as error:
        note(str(error))
        return _EXIT_INPUT
    settings._replace(root_span=options.root_span, jobs=options.job).save()
    _prepare_environment(options)
    return _execute(command)


def _execute(command: list[str]) -> int:
    try:
        replace_process(command)
    except OSError as error:
        note(f"cannot execute {command[0]}: {error.strerror}")
        return _EXIT_NOT_EXECUTABLE


def _prepare_environment(options: argparse.Namespace) -> None:
    environ = os.environ
    if options.service:
        environ["OTEL_SERVICE_NAME"] = options.service
    if options.stack_sampling is not None:
        environ["ZEROSTATE_STACK_SAMPLING"] = str(options.stack_sampling).lower()
    for name, value in _DEFAULTS.items():
        environ.setdefault(name, value)
    claim_stderr()
    _offer_libraries()
    bootstrap = str(Path(__file__).with_name("bootstrap"))
    paths = filter(None, [bootstrap, environ.get("PYTHONPATH")])
    environ["PYTHONPATH"] = os.pathsep.join(paths)


def _offer_libraries() -> None:
    """Name this installation's directories, before those of one that has handed over."""
    earlier = os.environ.get(_LIBRARY_PATH, "").split(os.pathsep)
    directories = dict.fromkeys([*interpreter.library_directories(), *earlier])
    os.environ[_LIBRARY_PATH] = os.pathsep.join(filter(None, directories))


def _choose_destination(options: argparse.Namespace) -> RunSettings:
    environ = os.environ
    if options.output is not None:
        environ[run_files.VARIABLE] = run_files.create_run_file(options.output)
        if not (options.tree or options.endpoint):
            return RunSettings(exports=False)
    if options.tree:
        return RunSettings(prints_tree=True)
    if options.endpoint:
        environ.pop(_TRACES_ENDPOINT, None)
        environ[_ENDPOINT] = options.endpoint
    url: str = (options.url or DEFAULT_UI_URL).rstrip("/")
    url = url if "://" in url else f"http://{url}"
    shown = without_credentials(url)
    if environ.get("OTEL_TRACES_EXPORTER", "").strip() not in {"", "otlp"}:
        return RunSettings(ui_url=shown if options.url else "")
    # A configured receiver is used even if it is down: the exporter retries.
    if endpoint := environ.get(_TRACES_ENDPOINT) or environ.get(_ENDPOINT):
        is_default = endpoint.removeprefix("http://").startswith(
            ("localhost:4317", "localhost:4318", "127.0.0.1:4317", "127.0.0.1:4318")
        )
        is_known = options.url or (is_default and find_receiver(url))
        return RunSettings(ui_url=shown if is_known else "")
    receiver = find_receiver(url)
    if receiver is None:
        note(f"no stack at {shown}; the trace will be printed when the program exits")
        return RunSettings(prints_tree=True, awaited_url=url, searched_s=monotonic())
    # Every exporter finds the default receiver, and the variables would send the
    # program's own gRPC exporter to the HTTP port.
    if receiver != _DEFAULT_RECEIVER or _PROTOCOL in environ:
        environ[_ENDPOINT] = receiver
        environ[_PROTOCOL] = "http/protobuf"
    return RunSettings(ui_url=shown)


def find_receiver(ui_url: str) -> str | None:
    """Return the OTLP/HTTP endpoint of the stack at `ui_url`, or None if there is none.

    Raises:
        ConfigError: `ui_url` is invalid, or the stack does not reveal a receiver.
    """
    from http import client  # noqa: PLC0415  # slow to import

    shown = without_credentials(ui_url)
    try:
        parts = urlsplit(ui_url)
        kind = {"http": client.HTTPConnection, "https": client.HTTPSConnection}[
            parts.scheme
        ]
        host = parts.hostname or ""
        connection = kind(host, parts.port, timeout=DISCOVERY_TIMEOUT_S)
    except (KeyError, ValueError, client.HTTPException):
        # The cause may quote the start of a password as the port.
        raise ConfigError(f"--url: {shown!r} is not an http or https URL") from None
    headers = request_headers(ui_url)
    try:
        if parts.scheme == "http" and is_loopback(host):
            connection.timeout = LOOPBACK_CONNECT_TIMEOUT_S
            connection.connect()
            connection.sock.settimeout(DISCOVERY_TIMEOUT_S)
        connection.request("GET", f"{parts.path}{ABOUT_PATH}", headers=headers)
        response = connection.getresponse()
        body = response.read(MAX_ABOUT_BYTES)
    except (OSError, client.HTTPException, ValueError):
        return None
    finally:
        connection.close()
    challenge = response.getheader("WWW-Authenticate", "")
    return receiver_in(ui_url, response.status, challenge, body)
