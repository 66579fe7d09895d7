"""``zerostate up``: run the tracing stack in the foreground."""

import os
from collections.abc import Mapping
from dataclasses import fields
from functools import partial
from pathlib import Path
from typing import Annotated, Final

import typer

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.parameters import option
from zerostate.cli.stack.commands import StackDataDir
from zerostate.errors import ConfigError
from zerostate.stack.access.variables import (
    AUDIT_LOG_VARIABLE,
    OPEN_ALL_VARIABLE,
    OPEN_OTLP_VARIABLE,
    REQUIRE_TOKENS_VARIABLE,
    TLS_CERT_VARIABLE,
    TLS_CLIENT_CA_VARIABLE,
    TLS_KEY_VARIABLE,
)
from zerostate.stack.config.memory_limit import MEMORY_LIMIT_VARIABLE
from zerostate.stack.config.retention import (
    KEEP_INCIDENTS_VARIABLE,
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
    NOTIFY_USERS_VARIABLE,
    PUBLIC_URL_VARIABLE,
    TRIAGE_USERS_VARIABLE,
    TRUSTED_PROXIES_VARIABLE,
    USER_HEADER_VARIABLE,
)

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

VERBOSE_VARIABLE: Final = "ZEROSTATE_VERBOSE"

_VARIABLE_PREFIX: Final = "ZEROSTATE_"

TlsCert = Annotated[
    Path | None,
    option(
        "FILE",
        "TLS certificate (PEM) for all ports. Requires --tls-key.",
        envvar=TLS_CERT_VARIABLE,
    ),
]
TlsKey = Annotated[
    Path | None, option("FILE", "TLS private key (PEM).", envvar=TLS_KEY_VARIABLE)
]
TlsClientCa = Annotated[
    Path | None,
    option(
        "FILE",
        "Accept spans only from clients with a certificate signed by this CA (PEM).",
        envvar=TLS_CLIENT_CA_VARIABLE,
    ),
]
RequireTokens = Annotated[
    bool,
    option(
        "--require-tokens",
        "Require tokens on loopback too, for use behind a proxy or on a shared host.",
        envvar=REQUIRE_TOKENS_VARIABLE,
    ),
]
OpenOtlp = Annotated[
    bool,
    option(
        "--open-otlp",
        "Accept spans from any host without a token.",
        envvar=OPEN_OTLP_VARIABLE,
    ),
]
OpenAll = Annotated[
    bool,
    option(
        "--open-all",
        "Like --open-otlp, but for the web UI and APIs too. Requires --host auto in a"
        " container; publish its ports on loopback only.",
        envvar=OPEN_ALL_VARIABLE,
    ),
]
HealthSocket = Annotated[
    bool,
    option(
        "--health-socket",
        "Answer the container image's health check on a Unix socket.",
        envvar="ZEROSTATE_HEALTH_SOCKET",
    ),
]
PublicUrl = Annotated[
    str,
    option(
        "URL",
        "URL of the web UI at a reverse proxy, such as https://example.com/traces.",
        envvar=PUBLIC_URL_VARIABLE,
    ),
]
TrustedProxies = Annotated[
    list[str] | None,
    option(
        "ADDRESS",
        "IP address or network whose X-Forwarded-* headers are honoured;"
        " repeatable. Default: 127.0.0.1 and ::1.",
        envvar=TRUSTED_PROXIES_VARIABLE,
    ),
]
UserHeader = Annotated[
    str,
    option(
        "NAME",
        "Header in which a --trusted-proxy names the signed-in user, such as"
        " X-Forwarded-User. The user can read without a token.",
        envvar=USER_HEADER_VARIABLE,
    ),
]
TriageUsers = Annotated[
    list[str] | None,
    option(
        "NAME",
        "User of --user-header who may also acknowledge, silence, accept and resolve;"
        " repeatable, or * for all. Default: none.",
        envvar=TRIAGE_USERS_VARIABLE,
    ),
]
NotifyUsers = Annotated[
    list[str] | None,
    option(
        "NAME",
        "User of --user-header who may also test, save and remove destinations of"
        " notifications; repeatable, or * for all. Default: none.",
        envvar=NOTIFY_USERS_VARIABLE,
    ),
]
AuditLog = Annotated[
    Path | None,
    option(
        "DIR",
        "Directory for a log of sign-ins, failed authentication, queries and"
        " changes; must be outside --data. Default: no audit log.",
        envvar=AUDIT_LOG_VARIABLE,
    ),
]


def up(
    context: typer.Context,
    *,
    data: StackDataDir = None,
    host: Annotated[
        str,
        option(
            "ADDRESS",
            "Address to listen on. By default, also ::1. 'auto' is all interfaces in a container"
            " with its own network, and the default elsewhere.",
            envvar="ZEROSTATE_HOST",
        ),
    ] = "127.0.0.1",
    otlp_http: Annotated[
        int, option("PORT", "OTLP/HTTP port.", envvar="ZEROSTATE_OTLP_HTTP")
    ] = 4318,
    otlp_grpc: Annotated[
        int, option("PORT", "OTLP/gRPC port.", envvar="ZEROSTATE_OTLP_GRPC")
    ] = 4317,
    ui: Annotated[
        int, option("PORT", "Web UI and query API port.", envvar="ZEROSTATE_UI")
    ] = 16686,
    cors_origin: Annotated[
        list[str] | None,
        option(
            "ORIGIN",
            "CORS origin allowed to send spans, such as"
            " http://localhost:3000 or https://*.example.com; repeatable.",
            envvar=ORIGINS_VARIABLE,
        ),
    ] = None,
    keep: Annotated[
        str,
        option(
            "TIME",
            "Retention period, such as 12h or 30d. Default: 7d.",
            envvar=KEEP_VARIABLE,
        ),
    ] = "",
    keep_incidents: Annotated[
        str,
        option(
            "TIME",
            "Longer retention period for incidents, such as 90d. Default: same as --keep.",
            envvar=KEEP_INCIDENTS_VARIABLE,
        ),
    ] = "",
    max_disk: Annotated[
        str,
        option(
            "SIZE",
            "Maximum disk space for traces, such as 500MB. Default: 20GB, or a"
            " quarter of the disk if that is less.",
            envvar=MAX_DISK_VARIABLE,
        ),
    ] = "",
    max_log_disk: Annotated[
        str,
        option(
            "SIZE",
            "Maximum additional disk space for logs. Default: same as for traces.",
            envvar=MAX_LOG_DISK_VARIABLE,
        ),
    ] = "",
    max_metric_disk: Annotated[
        str,
        option(
            "SIZE",
            "Maximum additional disk space for metrics. Default: a quarter of that for traces.",
            envvar=MAX_METRIC_DISK_VARIABLE,
        ),
    ] = "",
    max_spans: Annotated[
        str,
        option(
            "NUMBER",
            "Maximum number of spans to retain, such as 5M. Default: no limit.",
            envvar=MAX_SPANS_VARIABLE,
        ),
    ] = "",
    memory_limit: Annotated[
        str,
        option(
            "SIZE",
            "Memory for the stack, at least 300MB. Default: 600MB, or the container's limit if lower.",
            envvar=MEMORY_LIMIT_VARIABLE,
        ),
    ] = "",
    read_only: Annotated[
        bool,
        option(
            "--read-only",
            "Serve queries only and never modify --data, e.g. to inspect a backup.",
            envvar="ZEROSTATE_READ_ONLY",
        ),
    ] = False,
    store: Annotated[
        str,
        option(
            "URL",
            "Store traces in ClickHouse, such as clickhouse://host/database,"
            " instead of in --data.",
            envvar=STORE_VARIABLE,
        ),
    ] = "",
    receive_only: Annotated[
        bool,
        option(
            "--receive-only",
            "Only write to --store. Another stack on that database serves queries,"
            " evaluates incidents and notifies.",
            envvar="ZEROSTATE_RECEIVE_ONLY",
        ),
    ] = False,
    alerts: Annotated[
        Path | None,
        option(
            "FILE",
            "File with alerting rules and destinations; see 'Get alerts' in the manual."
            " To be notified in a chat, 'zerostate alerts add' suffices.",
            envvar=ALERTS_VARIABLE,
        ),
    ] = None,
    config: Annotated[
        Path | None,
        option(
            "FILE",
            "Pipeline configuration in OpenTelemetry Collector format;"
            " see 'Filter, sample and forward data' in the manual. Default: store all spans.",
            envvar=CONFIG_VARIABLE,
        ),
    ] = None,
    tls_cert: TlsCert = None,
    tls_key: TlsKey = None,
    tls_client_ca: TlsClientCa = None,
    require_tokens: RequireTokens = False,
    open_otlp: OpenOtlp = False,
    open_all: OpenAll = False,
    public_url: PublicUrl = "",
    trusted_proxy: TrustedProxies = None,
    user_header: UserHeader = "",
    triage_user: TriageUsers = None,
    notify_user: NotifyUsers = None,
    audit_log: AuditLog = None,
    health_socket: HealthSocket = False,
    json_logs: Annotated[
        bool,
        option(
            "--json-logs",
            "Write all output to standard error as JSON lines.",
            envvar="ZEROSTATE_JSON_LOGS",
        ),
    ] = False,
    debug_incidents: Annotated[
        bool,
        option(
            "--debug-incidents",
            "Log each decision about incidents, with its rule and inputs.",
            envvar="ZEROSTATE_DEBUG_INCIDENTS",
        ),
    ] = False,
    _verbose: Annotated[
        bool,
        option("-v --verbose", "Show a traceback on errors.", envvar=VERBOSE_VARIABLE),
    ] = False,
) -> int:
    """Start the tracing stack and its web UI.

    Receives traces over OTLP, stores them on disk, and serves the Jaeger and Tempo
    query APIs. Port 0 selects a free port. Press Ctrl-C to stop.

    The --keep* and --max-* options are saved in the data directory and apply to later
    starts; the value "default" resets one. With --store, only --keep-incidents is saved.
    """
    given = dict(locals())  # `context.params` has strings instead of paths.
    from zerostate.stack.config.options import StackOptions
    from zerostate.stack.server.process_setup import prepare_process

    if json_logs:
        _write_json_logs()
    if debug_incidents:
        _log_decisions()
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
        name: context.get_parameter_source(flag[2:].replace("-", "_"))
        for name, flag in settings.items()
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


def _log_decisions() -> None:
    import logging

    from zerostate._base.control_characters import EscapingFormatter
    from zerostate.trace_analysis.incidents.shared.decisions import LOGGER

    LOGGER.setLevel(logging.DEBUG)
    # Without a handler, Python writes only warnings.
    if not LOGGER.hasHandlers():
        handler = logging.StreamHandler()
        handler.setFormatter(EscapingFormatter())
        LOGGER.addHandler(handler)


def _warn_of_misspelt_variables(environ: Mapping[str, str]) -> None:
    variables = {
        name: text
        for name, text in environ.items()
        if name.startswith(_VARIABLE_PREFIX)
    }
    if not variables:
        return
    import logging

    from zerostate.telemetry.settings.known_variables import ineffective_variables

    log = logging.getLogger(__name__)
    for problem in ineffective_variables(variables):
        log.warning("%s", problem)
