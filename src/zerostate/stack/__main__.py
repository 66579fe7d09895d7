"""``python -m zerostate.stack``: a minimal entry point, independent of the CLI."""

import argparse
import os
import sys
from collections.abc import Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any, Final

from zerostate._base.launcher import launch, report_ready
from zerostate.errors import ConfigError
from zerostate.stack.access.variables import (
    env_flag,
)
from zerostate.stack.config.options import StackOptions
from zerostate.stack.config.settings import (
    ALERTS_VARIABLE,
    CONFIG_VARIABLE,
    DEFAULT_HOST,
    StackConfig,
    StackUrls,
)
from zerostate.stack.server.cors import ORIGINS_VARIABLE
from zerostate.stack.server.process_setup import prepare_process
from zerostate.stack.server.public_url import (
    NOTIFY_USERS_VARIABLE,
    TRIAGE_USERS_VARIABLE,
    TRUSTED_PROXIES_VARIABLE,
)

_IRREGULAR_VARIABLES: Final = {
    "cors_origin": ORIGINS_VARIABLE,
    "notify_user": NOTIFY_USERS_VARIABLE,
    "triage_user": TRIAGE_USERS_VARIABLE,
    "trusted_proxy": TRUSTED_PROXIES_VARIABLE,
}
"""The variables that are not named after their option."""


def main(arguments: list[str] | None = None) -> int:
    """Run a stack until it receives a stop signal, and return the exit code."""
    options = _parser().parse_args(arguments)

    def serve() -> None:
        config = _config(options, {} if options.supervised else os.environ)
        prepare_process()
        # Imported lazily: it takes 0.3 s, and option errors should not wait for that.
        from zerostate.stack.app.stack import run  # noqa: PLC0415 - see above

        as_json = options.ready_json or options.supervised
        run(config, on_ready=_print_json if as_json else _print_text)

    return launch(
        serve,
        log=lambda error: sys.stderr.write(f"zerostate: {error}\n"),
        reports_failure=options.supervised,
    )


def _config(arguments: argparse.Namespace, environ: Mapping[str, str]) -> StackConfig:
    """Return the settings. Each option of ``zerostate up`` has the same variable here."""
    defaults = StackConfig(data_dir=Path())
    values: dict[str, Any] = {}
    for field in fields(StackOptions):
        name = field.name
        variable = _IRREGULAR_VARIABLES.get(name, f"ZEROSTATE_{name.upper()}")
        given, text = getattr(arguments, name, None), environ.get(variable, "")
        if field.type is bool:
            values[name] = env_flag(environ, variable)
        elif field.type is int:
            default = getattr(defaults, f"{name}_port")
            values[name] = _port(variable, text, default) if given is None else given
        elif field.type == Path | None:
            path = given or text
            values[name] = Path(os.path.expanduser(path)) if path else None  # noqa: PTH111  # Path raises for an unknown user
        else:
            values[name] = given or (text if field.type is str else [text])
    values["host"] = values["host"] or DEFAULT_HOST
    return StackOptions(**values).to_config()


def _port(variable: str, text: str, default: int) -> int:
    try:
        return int(text or default)
    except ValueError as error:
        raise ConfigError(
            f"{variable}: expected a port number, got {text[:80]!r}"
        ) from error


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m zerostate.stack",
        description="Receive, store and display traces. Port 0 picks a free port.",
    )
    parser.add_argument("--data", type=Path, metavar="DIR")
    parser.add_argument("--host")
    for option in ("otlp-http", "otlp-grpc", "ui"):
        parser.add_argument(f"--{option}", type=int, metavar="PORT")
    parser.add_argument(
        "--cors-origin",
        action="append",
        metavar="ORIGIN",
        help=f"origin allowed to send spans; may be repeated [{ORIGINS_VARIABLE}]",
    )
    parser.add_argument(
        "--alerts",
        type=Path,
        metavar="FILE",
        help=f"alerting rules [{ALERTS_VARIABLE}]",
    )
    parser.add_argument(
        "--config",
        type=Path,
        metavar="FILE",
        help=f"pipelines, in OpenTelemetry Collector format [{CONFIG_VARIABLE}]",
    )
    parser.add_argument(
        "--ready-json",
        action="store_true",
        help="when ready, print one line of JSON instead of text",
    )
    parser.add_argument(
        "--supervised",
        action="store_true",
        help="run as a child process: report readiness or failure as a line of"
        " JSON, and ignore environment variables",
    )
    return parser


def _print_json(urls: StackUrls) -> None:
    addresses = {"otlp_http": urls.otlp_http, "otlp_grpc": urls.otlp_grpc}
    report_ready({**addresses, "ui": urls.ui, "token": urls.token})


def _print_text(urls: StackUrls) -> None:
    # Redirected output may end up in a log, so it must not contain the token.
    page = urls.page if sys.stdout.isatty() else urls.ui
    sys.stdout.write(
        f"OTLP/HTTP  {urls.otlp_http}\nOTLP/gRPC  {urls.otlp_grpc}\npage       {page}\n"
    )
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
