"""``python -m zerostate.stack``: a minimal entry point, independent of the CLI."""

import argparse
import os
import sys
from collections.abc import Mapping
from pathlib import Path

from zerostate._base.launcher import launch, report_ready
from zerostate.stack.access.tls_files import tls_files
from zerostate.stack.access.variables import (
    AUDIT_LOG_VARIABLE,
    OPEN_OTLP_VARIABLE,
    REQUIRE_TOKENS_VARIABLE,
    TLS_CERT_VARIABLE,
    TLS_CLIENT_CA_VARIABLE,
    TLS_KEY_VARIABLE,
    env_flag,
    env_path,
)
from zerostate.stack.config.retention import (
    KEEP_VARIABLE,
    MAX_DISK_VARIABLE,
    MAX_LOG_DISK_VARIABLE,
    MAX_METRIC_DISK_VARIABLE,
    MAX_SPANS_VARIABLE,
    store_bounds,
)
from zerostate.stack.config.settings import (
    ALERTS_VARIABLE,
    CONFIG_VARIABLE,
    DEFAULT_HOST,
    StackConfig,
    StackUrls,
    default_data_dir,
    explicit_retention,
)
from zerostate.stack.config.store_address import STORE_VARIABLE, StoreAddress
from zerostate.stack.server.cors import ORIGINS_VARIABLE, split_origins
from zerostate.stack.server.public_url import (
    PUBLIC_URL_VARIABLE,
    TRUSTED_PROXIES_VARIABLE,
    USER_HEADER_VARIABLE,
    split_proxies,
)


def main(arguments: list[str] | None = None) -> int:
    """Run a stack until it receives a stop signal, and return the exit code."""
    options = _parser().parse_args(arguments)

    def serve() -> None:
        config = _config(options, {} if options.supervised else os.environ)
        # Imported lazily: it takes 0.3 s, and option errors should not wait for that.
        from zerostate.stack.app.stack import run  # noqa: PLC0415 - see above

        as_json = options.ready_json or options.supervised
        run(config, on_ready=_print_json if as_json else _print_text)

    return launch(
        serve,
        log=lambda error: sys.stderr.write(f"zerostate: {error}\n"),
        reports_failure=options.supervised,
    )


def _config(options: argparse.Namespace, environ: Mapping[str, str]) -> StackConfig:
    data_dir = options.data or default_data_dir()
    store = environ.get(STORE_VARIABLE)
    alerts = options.alerts or environ.get(ALERTS_VARIABLE)
    pipelines = options.config or environ.get(CONFIG_VARIABLE)
    tls_variables = (TLS_CERT_VARIABLE, TLS_KEY_VARIABLE, TLS_CLIENT_CA_VARIABLE)
    retention = explicit_retention(
        keep=environ.get(KEEP_VARIABLE, ""),
        max_disk=environ.get(MAX_DISK_VARIABLE, ""),
        max_log_disk=environ.get(MAX_LOG_DISK_VARIABLE, ""),
        max_metric_disk=environ.get(MAX_METRIC_DISK_VARIABLE, ""),
        max_spans=environ.get(MAX_SPANS_VARIABLE, ""),
    )
    proxies = environ.get(TRUSTED_PROXIES_VARIABLE, "")
    return StackConfig(
        data_dir=data_dir,
        host=options.host,
        otlp_http_port=options.otlp_http,
        otlp_grpc_port=options.otlp_grpc,
        ui_port=options.ui,
        cors_origins=split_origins(
            options.cors_origin or [environ.get(ORIGINS_VARIABLE, "")]
        ),
        bounds=store_bounds(data_dir, **retention),
        retention=retention,
        read_only=env_flag(environ, "ZEROSTATE_READ_ONLY"),
        store=StoreAddress.parse(store) if store else None,
        alerts=Path(alerts) if alerts else None,
        pipelines=Path(pipelines) if pipelines else None,
        tls=tls_files(*(env_path(environ, name) for name in tls_variables)),
        requires_tokens=env_flag(environ, REQUIRE_TOKENS_VARIABLE),
        open_otlp=env_flag(environ, OPEN_OTLP_VARIABLE),
        public_url=environ.get(PUBLIC_URL_VARIABLE, "").strip(),
        trusted_proxies=split_proxies([proxies]),
        user_header=environ.get(USER_HEADER_VARIABLE, "").strip(),
        audit_log=env_path(environ, AUDIT_LOG_VARIABLE),
        chosen=frozenset({"trusted_proxies"} if proxies.strip(", \t\n") else ()),
    )


def _parser() -> argparse.ArgumentParser:
    defaults = StackConfig(data_dir=Path())
    parser = argparse.ArgumentParser(
        prog="python -m zerostate.stack",
        description="Receive, store and display traces. Port 0 picks a free port.",
    )
    parser.add_argument("--data", type=Path, metavar="DIR")
    parser.add_argument("--host", default=DEFAULT_HOST)
    for option in ("otlp-http", "otlp-grpc", "ui"):
        default = getattr(defaults, f"{option.replace('-', '_')}_port")
        parser.add_argument(f"--{option}", type=int, metavar="PORT", default=default)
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
