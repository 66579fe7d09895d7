"""``zerostate up``: run the tracing stack in the foreground."""

import os
from collections.abc import Mapping
from dataclasses import fields
from functools import partial
from pathlib import Path
from typing import Annotated, Final

import typer

from zerostate.cli.failures import EXIT_OK, require_linux
from zerostate.cli.stack.commands import StackDataDir
from zerostate.errors import ConfigError
from zerostate.stack.access.variables import (
    AUDIT_LOG_VARIABLE,
    OPEN_OTLP_VARIABLE,
    REQUIRE_TOKENS_VARIABLE,
    TLS_CERT_VARIABLE,
    TLS_CLIENT_CA_VARIABLE,
    TLS_KEY_VARIABLE,
)
from zerostate.stack.config.retention import (
    KEEP_VARIABLE,
    MAX_DISK_VARIABLE,
    MAX_LOG_DISK_VARIABLE,
    MAX_METRIC_DISK_VARIABLE,
    MAX_SPANS_VARIABLE,
)
from zerostate.stack.config.settings import (
    ALERTS_VARIABLE,
    CONFIG_VARIABLE,
    PORT_OPTIONS,
)
from zerostate.stack.config.store_address import STORE_VARIABLE
from zerostate.stack.server.cors import ORIGINS_VARIABLE
from zerostate.stack.server.public_url import (
    PUBLIC_URL_VARIABLE,
    TRUSTED_PROXIES_VARIABLE,
    USER_HEADER_VARIABLE,
)

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

VERBOSE_VARIABLE: Final = "ZEROSTATE_VERBOSE"

_VARIABLE_PREFIX: Final = "ZEROSTATE_"

TlsCert = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        envvar=TLS_CERT_VARIABLE,
        # Errors are reported when the path is opened.
        readable=False,
        help="TLS certificate (PEM) for all ports. Requires --tls-key.",
    ),
]
TlsKey = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        envvar=TLS_KEY_VARIABLE,
        readable=False,
        help="TLS private key (PEM).",
    ),
]
TlsClientCa = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        envvar=TLS_CLIENT_CA_VARIABLE,
        readable=False,
        help="Accept spans only from clients with a certificate signed by this CA (PEM).",
    ),
]
RequireTokens = Annotated[
    bool,
    typer.Option(
        "--require-tokens",
        envvar=REQUIRE_TOKENS_VARIABLE,
        help="Require tokens on loopback too, for use behind a proxy or on a shared host.",
    ),
]
OpenOtlp = Annotated[
    bool,
    typer.Option(
        "--open-otlp",
        envvar=OPEN_OTLP_VARIABLE,
        help="Accept spans from any host without a token.",
    ),
]
PublicUrl = Annotated[
    str,
    typer.Option(
        metavar="URL",
        envvar=PUBLIC_URL_VARIABLE,
        help="URL of the web UI at a reverse proxy, such as https://example.com/traces.",
    ),
]
TrustedProxies = Annotated[
    list[str] | None,
    typer.Option(
        metavar="ADDRESS",
        envvar=TRUSTED_PROXIES_VARIABLE,
        help="IP address or network whose X-Forwarded-* headers are honoured;"
        " repeatable. Default: 127.0.0.1 and ::1.",
    ),
]
UserHeader = Annotated[
    str,
    typer.Option(
        metavar="NAME",
        envvar=USER_HEADER_VARIABLE,
        help="Header in which a --trusted-proxy names the signed-in user, such as"
        " X-Forwarded-User. The user can read without a token.",
    ),
]
AuditLog = Annotated[
    Path | None,
    typer.Option(
        metavar="DIR",
        envvar=AUDIT_LOG_VARIABLE,
        readable=False,
        help="Directory for a log of sign-ins, failed authentication, queries and"
        " deletions; must be outside --data. Default: no audit log.",
    ),
]


def up(
    context: typer.Context,
    *,
    data: StackDataDir = None,
    host: Annotated[
        str,
        typer.Option(
            metavar="ADDRESS",
            envvar="ZEROSTATE_HOST",
            help="Address to listen on. By default, also ::1.",
        ),
    ] = "127.0.0.1",
    otlp_http: Annotated[
        int,
        typer.Option(
            metavar="PORT", envvar="ZEROSTATE_OTLP_HTTP", help="OTLP/HTTP port."
        ),
    ] = 4318,
    otlp_grpc: Annotated[
        int,
        typer.Option(
            metavar="PORT", envvar="ZEROSTATE_OTLP_GRPC", help="OTLP/gRPC port."
        ),
    ] = 4317,
    ui: Annotated[
        int,
        typer.Option(
            metavar="PORT", envvar="ZEROSTATE_UI", help="Web UI and query API port."
        ),
    ] = 16686,
    cors_origin: Annotated[
        list[str] | None,
        typer.Option(
            metavar="ORIGIN",
            envvar=ORIGINS_VARIABLE,
            help="CORS origin allowed to send spans, such as"
            " http://localhost:3000 or https://*.example.com; repeatable.",
        ),
    ] = None,
    keep: Annotated[
        str,
        typer.Option(
            metavar="TIME",
            envvar=KEEP_VARIABLE,
            help="Retention period, such as 12h or 30d. Default: 7d.",
        ),
    ] = "",
    max_disk: Annotated[
        str,
        typer.Option(
            metavar="SIZE",
            envvar=MAX_DISK_VARIABLE,
            help="Maximum disk space for traces, such as 500MB. Default: 20GB, or a"
            " quarter of the disk if that is less.",
        ),
    ] = "",
    max_log_disk: Annotated[
        str,
        typer.Option(
            metavar="SIZE",
            envvar=MAX_LOG_DISK_VARIABLE,
            help="Maximum additional disk space for logs. Default: same as for traces.",
        ),
    ] = "",
    max_metric_disk: Annotated[
        str,
        typer.Option(
            metavar="SIZE",
            envvar=MAX_METRIC_DISK_VARIABLE,
            help="Maximum additional disk space for metrics. Default: a quarter of that for traces.",
        ),
    ] = "",
    max_spans: Annotated[
        str,
        typer.Option(
            metavar="NUMBER",
            envvar=MAX_SPANS_VARIABLE,
            help="Maximum number of spans to retain, such as 5M. Default: no limit.",
        ),
    ] = "",
    read_only: Annotated[
        bool,
        typer.Option(
            "--read-only",
            envvar="ZEROSTATE_READ_ONLY",
            help="Serve queries only and never modify --data, e.g. to inspect a backup.",
        ),
    ] = False,
    store: Annotated[
        str,
        typer.Option(
            metavar="URL",
            envvar=STORE_VARIABLE,
            help="Store traces in ClickHouse, such as clickhouse://host/database,"
            " instead of in --data.",
        ),
    ] = "",
    alerts: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            envvar=ALERTS_VARIABLE,
            # Errors are reported when the path is opened.
            readable=False,
            help="File with a notification destination and alerting rules (docs/guides/alerts.md). Default: no alerts.",
        ),
    ] = None,
    config: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            envvar=CONFIG_VARIABLE,
            # Errors are reported when the path is opened.
            readable=False,
            help="Pipeline configuration in OpenTelemetry Collector format"
            " (docs/guides/pipelines.md). Default: store all spans.",
        ),
    ] = None,
    tls_cert: TlsCert = None,
    tls_key: TlsKey = None,
    tls_client_ca: TlsClientCa = None,
    require_tokens: RequireTokens = False,
    open_otlp: OpenOtlp = False,
    public_url: PublicUrl = "",
    trusted_proxy: TrustedProxies = None,
    user_header: UserHeader = "",
    audit_log: AuditLog = None,
    json_logs: Annotated[
        bool,
        typer.Option(
            "--json-logs",
            envvar="ZEROSTATE_JSON_LOGS",
            help="Write all output to standard error as JSON lines.",
        ),
    ] = False,
    _verbose: Annotated[
        bool,
        typer.Option(
            "-v",
            "--verbose",
            envvar=VERBOSE_VARIABLE,
            help="Show a traceback on errors.",
        ),
    ] = False,
) -> int:
    """Start the tracing stack and its web UI.

    Receives traces over OTLP, stores them on disk, and serves the Jaeger and Tempo
    query APIs. Port 0 selects a free port. Press Ctrl-C to stop.

    --keep and the --max-* options are saved in the data directory and apply to later
    starts; the value "default" resets one.
    """
    given = dict(locals())  # `context.params` has strings instead of paths.
    from zerostate.stack.config.options import StackOptions
    from zerostate.stack.server.process_setup import prepare_process

    require_linux()
    if json_logs:
        _write_json_logs()
    if store and (max_disk or max_log_disk or max_metric_disk or max_spans):
        raise ConfigError(
            "--max-disk, --max-log-disk, --max-metric-disk, --max-spans: cannot be used "
            "with --store; use --keep to set the retention period"
        )
    options = {field.name: given[field.name] for field in fields(StackOptions)}
    settings = StackOptions(**options).to_config(_explicit_settings(context))
    _warn_of_misspelt_variables(os.environ)
    prepare_process()
    # The servers take 0.3 s to import, so validate the options first.
    from zerostate.cli.stack.startup_banner import report_ready
    from zerostate.stack.app.stack import run

    ready = partial(
        report_ready, settings, data and settings.data_dir, json_logs=json_logs
    )
    run(settings, on_ready=ready)
    return EXIT_OK


def _explicit_settings(context: typer.Context) -> frozenset[str]:
    """Return the address settings that were set explicitly, even to their default value."""
    settings = {"host": "--host"} | PORT_OPTIONS
    sources = {
        name: context.get_parameter_source(option[2:].replace("-", "_"))
        for name, option in settings.items()
    }
    return frozenset(
        name for name, source in sources.items() if source and source.name != "DEFAULT"
    )


def _write_json_logs() -> None:
    import logging

    from zerostate.telemetry.logs import configure_stdlib_logs

    configure_stdlib_logs(service="zerostate-stack")
    # Suppress uvicorn's startup message for each port.
    logging.getLogger("uvicorn").setLevel(logging.WARNING)


def _warn_of_misspelt_variables(environ: Mapping[str, str]) -> None:
    variables = {
        name: text
        for name, text in environ.items()
        if name.startswith(_VARIABLE_PREFIX)
    }
    if not variables:
        return
    import logging

    from zerostate.telemetry.known_variables import ineffective_variables

    log = logging.getLogger(__name__)
    for problem in ineffective_variables(variables):
        log.warning("%s", problem)
