"""``zerostate up``: the tracing stack in this process."""

import os
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Annotated, Final

import typer

from zerostate.cli.failures import EXIT_OK, require_linux
from zerostate.cli.options import from_home
from zerostate.cli.stack.commands import StackDataDir
from zerostate.errors import ConfigError
from zerostate.stack.access.variables import (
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
    MAX_SPANS_VARIABLE,
    store_bounds,
)
from zerostate.stack.config.settings import (
    ALERTS_VARIABLE,
    CONFIG_VARIABLE,
    PORT_OPTIONS,
    StackConfig,
    default_data_dir,
    given_retention,
)
from zerostate.stack.config.store_address import STORE_VARIABLE, StoreAddress
from zerostate.stack.server.cors import ORIGINS_VARIABLE, split_origins

# Nothing heavy is imported above: the command loads what it needs when it is called.
# ruff: noqa: PLC0415

VERBOSE_VARIABLE: Final = "ZEROSTATE_VERBOSE"

_OWN: Final = "ZEROSTATE_"
"""Beginning of the environment variables that are ours alone."""

TlsCert = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        envvar=TLS_CERT_VARIABLE,
        # The code that opens a file reports what is wrong with it.
        readable=False,
        callback=from_home,
        help="Certificate (PEM) that encrypts all ports, with --tls-key.",
    ),
]
TlsKey = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        envvar=TLS_KEY_VARIABLE,
        readable=False,
        callback=from_home,
        help="The certificate's key (PEM).",
    ),
]
TlsClientCa = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        envvar=TLS_CLIENT_CA_VARIABLE,
        readable=False,
        callback=from_home,
        help="Take spans only from clients with a certificate that these (PEM) signed.",
    ),
]
RequireTokens = Annotated[
    bool,
    typer.Option(
        "--require-tokens",
        envvar=REQUIRE_TOKENS_VARIABLE,
        help="Ask for tokens on this machine, too: behind a proxy, or if others use it.",
    ),
]
OpenOtlp = Annotated[
    bool,
    typer.Option(
        "--open-otlp",
        envvar=OPEN_OTLP_VARIABLE,
        help="Take spans without a token from every machine that reaches the ports.",
    ),
]


def up(
    context: typer.Context,
    *,
    data: StackDataDir = None,
    host: Annotated[
        str,
        typer.Option(
            metavar="ADDRESS", envvar="ZEROSTATE_HOST", help="Address to listen on."
        ),
    ] = "127.0.0.1",
    otlp_http: Annotated[
        int,
        typer.Option(
            metavar="PORT", envvar="ZEROSTATE_OTLP_HTTP", help="OTLP over HTTP."
        ),
    ] = 4318,
    otlp_grpc: Annotated[
        int,
        typer.Option(
            metavar="PORT", envvar="ZEROSTATE_OTLP_GRPC", help="OTLP over gRPC."
        ),
    ] = 4317,
    ui: Annotated[
        int,
        typer.Option(metavar="PORT", envvar="ZEROSTATE_UI", help="Page and query API."),
    ] = 16686,
    cors_origin: Annotated[
        list[str] | None,
        typer.Option(
            metavar="ORIGIN",
            envvar=ORIGINS_VARIABLE,
            help="Origin whose web pages may send spans (CORS), such as"
            " http://localhost:3000 or https://*.example.com; repeatable.",
        ),
    ] = None,
    keep: Annotated[
        str,
        typer.Option(
            metavar="TIME",
            envvar=KEEP_VARIABLE,
            help="How long to keep traces, such as 12h or 30d. Default: 7d.",
        ),
    ] = "",
    max_disk: Annotated[
        str,
        typer.Option(
            metavar="SIZE",
            envvar=MAX_DISK_VARIABLE,
            help="Most disk space for traces, such as 500MB. Default: 20GB, or a"
            " quarter of the disk if that is less.",
        ),
    ] = "",
    max_log_disk: Annotated[
        str,
        typer.Option(
            metavar="SIZE",
            envvar=MAX_LOG_DISK_VARIABLE,
            help="Most disk space for logs, on top of that. Default: as for traces.",
        ),
    ] = "",
    max_spans: Annotated[
        str,
        typer.Option(
            metavar="NUMBER",
            envvar=MAX_SPANS_VARIABLE,
            help="Most spans to keep, such as 5M. Default: no limit.",
        ),
    ] = "",
    read_only: Annotated[
        bool,
        typer.Option(
            "--read-only",
            envvar="ZEROSTATE_READ_ONLY",
            help="Serve queries only, and change no file in --data: to inspect a backup.",
        ),
    ] = False,
    store: Annotated[
        str,
        typer.Option(
            metavar="URL",
            envvar=STORE_VARIABLE,
            help="Keep traces in ClickHouse, such as clickhouse://host/database,"
            " instead of in --data.",
        ),
    ] = "",
    alerts: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            envvar=ALERTS_VARIABLE,
            # The code that opens it reports what is wrong with it.
            readable=False,
            callback=from_home,
            help="Alerting rules (docs/alerts.md). Default: no alerts.",
        ),
    ] = None,
    config: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            envvar=CONFIG_VARIABLE,
            # The code that opens it reports what is wrong with it.
            readable=False,
            callback=from_home,
            help="Pipelines, in the format of the OpenTelemetry Collector"
            " (docs/pipelines.md). Default: store all spans.",
        ),
    ] = None,
    tls_cert: TlsCert = None,
    tls_key: TlsKey = None,
    tls_client_ca: TlsClientCa = None,
    require_tokens: RequireTokens = False,
    open_otlp: OpenOtlp = False,
    json_logs: Annotated[
        bool,
        typer.Option(
            "--json-logs",
            envvar="ZEROSTATE_JSON_LOGS",
            help="Write everything as lines of JSON on standard error.",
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
    """Start the tracing stack and its web page.

    It receives traces over OTLP, keeps them on disk, and also answers the query
    APIs of Jaeger and Tempo. Port 0 picks any free port. Ctrl-C stops the stack.

    --keep and the --max-* options are saved in the data directory and apply to later
    starts; the value "default" resets one.
    """
    from zerostate.stack.access.tls_files import tls_files

    require_linux()
    if json_logs:
        _write_json_logs()
    if store and (max_disk or max_log_disk or max_spans):
        raise ConfigError(
            "--max-disk, --max-log-disk, --max-spans: cannot be used with --store; "
            "--keep says how long the server keeps traces"
        )
    data_dir = (data or default_data_dir()).absolute()
    retention = given_retention(
        keep=keep, max_disk=max_disk, max_log_disk=max_log_disk, max_spans=max_spans
    )
    settings = StackConfig(
        data_dir=data_dir,
        host=host,
        otlp_http_port=otlp_http,
        otlp_grpc_port=otlp_grpc,
        ui_port=ui,
        cors_origins=split_origins(cors_origin or ()),
        bounds=store_bounds(data_dir, **retention),
        retention=retention,
        read_only=read_only,
        store=StoreAddress.parse(store) if store else None,
        alerts=alerts,
        pipelines=config,
        tls=tls_files(tls_cert, tls_key, tls_client_ca),
        requires_tokens=require_tokens,
        open_otlp=open_otlp,
        chosen=_given(context),
    )
    _warn_of_misspelt_variables(os.environ)
    # Read when gRPC is imported. It would print a line for each client without a certificate.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    # Imported late: the servers take 0.3 s, which a wrong option need not wait for.
    from zerostate.cli.stack.startup_banner import report_ready
    from zerostate.stack.app.stack import run

    ready = partial(report_ready, settings, data and data_dir, json_logs=json_logs)
    run(settings, on_ready=ready)
    return EXIT_OK


def _given(context: typer.Context) -> frozenset[str]:
    """Return the settings for addresses that were named, even if as they are by default."""
    settings = {"host": "--host"} | PORT_OPTIONS
    sources = {
        name: context.get_parameter_source(option[2:].replace("-", "_"))
        for name, option in settings.items()
    }
    return frozenset(
        name for name, one in sources.items() if one and one.name != "DEFAULT"
    )


def _write_json_logs() -> None:
    import logging

    from zerostate.telemetry.logs import configure_stdlib_logs

    configure_stdlib_logs(service="zerostate-stack")
    # It logs each port that it begins to serve.
    logging.getLogger("uvicorn").setLevel(logging.WARNING)


def _warn_of_misspelt_variables(environ: Mapping[str, str]) -> None:
    own = {name: text for name, text in environ.items() if name.startswith(_OWN)}
    if not own:
        return
    import logging

    from zerostate.telemetry.known_variables import strange_variables

    log = logging.getLogger(__name__)
    for one in strange_variables(own):
        log.warning("%s", one)
