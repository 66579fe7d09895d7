"""Startup banner of ``zerostate up``: URLs, network exposure and a test command."""

import logging
import ssl
import sys
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from zerostate._base.platform.terminal import quote, with_variables
from zerostate.cli.options import DEFAULT_OTLP_URL, DEFAULT_UI_URL
from zerostate.cli.output import print_text
from zerostate.cli.text import columns, local_time
from zerostate.stack.access.variables import TOKEN_VARIABLE
from zerostate.stack.config.settings import StackConfig, StackUrls
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.server.port_info import Port, Protection
from zerostate.units import NS_PER_S

_log: Final = logging.getLogger(__name__)

PLACEHOLDER: Final = "TOKEN"
"""Placeholder for the token in output that may be logged."""

_AUTH_LABELS: Final[Mapping[Protection, str]] = {
    "none": "no authentication",
    "token": "write token",
    "certificate": "client certificate",
    "bearertokenauth": "bearertokenauth token",
    "basicauth": "basicauth password",
}


def report_ready(
    settings: StackConfig, named_dir: Path | None, urls: StackUrls, *, json_logs: bool
) -> None:
    """Print or log the banner. `named_dir` is the value of ``--data``, if set."""
    shows_token = sys.stdout.isatty() and not json_logs
    access_lines = [
        *_sign_on_lines(settings),
        *exposure_lines(
            urls,
            named_dir,
            shows_token=shows_token,
            in_container=settings.in_container,
            open_all=settings.open_all,
        ),
    ]
    public_url = settings.public_url.rstrip("/")
    storage = settings.store or settings.data_dir
    if json_logs:
        fields = {
            "ui": urls.ui,
            "otlp_http": urls.otlp_http,
            "otlp_grpc": urls.otlp_grpc,
            "data": str(storage),
            "retention": urls.retention,
            "access": [line.strip() for line in access_lines],
        }
        if public_url:
            fields["public_url"] = public_url
        _log.info("ready", extra=fields)
        return
    token = urls.token if shows_token and urls.token else PLACEHOLDER
    lines = ready_lines(
        urls,
        storage,
        access_lines,
        token,
        public_url,
        receive_only=settings.receive_only,
    )
    print_text(lines)


def doctor_command(urls: StackUrls, token: str = PLACEHOLDER) -> str:
    """Return a ``zerostate doctor`` command line with the variables that this stack requires."""
    command = "zerostate doctor"
    endpoint = urls.otlp_http or urls.otlp_grpc
    variables = {}
    if (urls.otlp_http, urls.ui) != (DEFAULT_OTLP_URL, DEFAULT_UI_URL):
        variables["OTEL_EXPORTER_OTLP_ENDPOINT"] = endpoint
        if not urls.otlp_http:
            variables["OTEL_EXPORTER_OTLP_PROTOCOL"] = "grpc"
        command += f" --url {quote(urls.ui)}"
    if receiver := _port(urls, endpoint):
        variables.update(_receiver_variables(receiver, token))
    ui_port = _port(urls, urls.ui)
    if ui_port and ui_port.protection == "token":
        variables[TOKEN_VARIABLE] = token
    return with_variables(variables, command)


def ready_lines(
    urls: StackUrls,
    storage: Path | StoreAddress,
    access_lines: Iterable[str] = (),
    token: str = PLACEHOLDER,
    public_url: str = "",
    *,
    receive_only: bool = False,
) -> list[str]:
    receivers = [
        f"{url} (OTLP over {protocol})"
        for url, protocol in ((urls.otlp_http, "HTTP"), (urls.otlp_grpc, "gRPC"))
        if url
    ]
    purpose = "Health, metrics" if receive_only else "Web UI"
    # The doctor reads its trace back from the same stack.
    test = [] if receive_only else [f"Test with        {doctor_command(urls, token)}"]
    return [
        f"{purpose:17}{f'{public_url}/' if public_url else urls.ui}",
        *([f"                 {urls.ui} (without the proxy)"] if public_url else []),
        f"Send traces to   {receivers[0]}",
        *(f"                 {receiver}" for receiver in receivers[1:]),
        f"Storage          {storage}",
        *_oldest_trace_lines(urls.oldest_ns),
        *([f"Retention        {urls.retention}"] if urls.retention else []),
        *test,
        *access_lines,
        "Press Ctrl-C to stop.",
    ]


def exposure_lines(
    urls: StackUrls,
    data_dir: Path | None,
    *,
    shows_token: bool,
    in_container: bool = False,
    open_all: bool = False,
) -> list[str]:
    """Return the banner lines about exposed ports and tokens.

    `data_dir` is set if suggested commands need ``--data``. `shows_token` is only for
    interactive output: tokens must not end up in logs.
    """
    exposed = [port for port in urls.ports if port.is_exposed]
    lines = []
    if exposed:
        host = urlsplit(urls.ui).hostname
        lines.append("Exposed to the network")
        lines += [f"  {line}" for line in columns(map(_row, exposed))]
        if in_container:
            lines.append(
                f"  From other containers, replace {host} with this container's name. "
                "From its host, use the published ports."
            )
        elif host in {"127.0.0.1", "::1"}:
            lines.append(
                f"  From other machines, replace {host} with this machine's name or address."
            )
    return [
        *lines,
        *_token_lines(
            urls, data_dir, shows_token=shows_token, in_container=in_container
        ),
        *_warnings(exposed, open_all=open_all),
    ]


def _sign_on_lines(settings: StackConfig) -> Iterator[str]:
    if settings.user_header:
        proxies = ", ".join(settings.trusted_proxies)
        yield f"Single sign-on   {settings.user_header} from {proxies}"
    if settings.audit_log:
        yield f"Audit log        {settings.audit_log}"


def _port(urls: StackUrls, address: str) -> Port | None:
    number = urlsplit(address if "://" in address else f"//{address}").port
    return next((port for port in urls.ports if port.number == number), None)


def _receiver_variables(port: Port, token: str) -> Iterator[tuple[str, str]]:
    if port.protection in {"token", "bearertokenauth"}:
        value = token if port.protection == "token" else PLACEHOLDER
        yield "OTEL_EXPORTER_OTLP_HEADERS", f"Authorization=Bearer%20{value}"
    elif port.protection == "basicauth":
        yield "OTEL_EXPORTER_OTLP_HEADERS", "Authorization=Basic%20CREDENTIALS"
    if port.tls is None:
        return
    certificate = port.tls.cert_file
    if isinstance(certificate, Path) and _is_self_signed(certificate):
        yield "OTEL_EXPORTER_OTLP_CERTIFICATE", str(certificate.absolute())
    if port.tls.client_ca_file is not None:
        yield "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", "CERTIFICATE"
        yield "OTEL_EXPORTER_OTLP_CLIENT_KEY", "KEY"


def _is_self_signed(certificate: Path) -> bool:
    """Return whether a certificate is self-signed, so clients must trust it explicitly."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(certificate)
    return any(cert["subject"] == cert["issuer"] for cert in context.get_ca_certs())


def _oldest_trace_lines(oldest_ns: int) -> list[str]:
    if not oldest_ns:
        return []
    oldest = local_time(datetime.fromtimestamp(oldest_ns // NS_PER_S, UTC))
    return [f"                 oldest trace: {oldest:%Y-%m-%d %H:%M %Z}"]


def _row(port: Port) -> tuple[str, ...]:
    auth = _AUTH_LABELS[port.protection]
    if port.option == "--ui":
        auth = auth.replace("write", "read")
    address = f"[{port.host}]" if ":" in port.host else port.host
    encrypted = "encrypted" if port.tls else "not encrypted"
    return port.purpose, f"{address}:{port.number}", auth, encrypted


def _token_lines(
    urls: StackUrls, data_dir: Path | None, *, shows_token: bool, in_container: bool
) -> Iterator[str]:
    if urls.token is not None and shows_token:
        yield f"Token            {urls.token}"
        yield "                 Grants read and write access until the stack stops."
    if urls.token is not None and not urls.has_lasting_tokens:
        option = f" --data {quote(str(data_dir))}" if data_dir else ""
        prefix = "docker exec CONTAINER " if in_container else ""
        command = f"{prefix}zerostate token add NAME"
        yield f"Create tokens    {command} --read{option}"
        yield f"                 {command} --write{option}"
        if in_container:
            yield "Use tokens       Sign in to the web UI with the first. Send the second with"
            yield f"                 OTEL_EXPORTER_OTLP_HEADERS=Authorization=Bearer%20{PLACEHOLDER}"
            yield "Without tokens   Set ZEROSTATE_OPEN_ALL=1, and publish the ports on 127.0.0.1 only."


def _warnings(exposed: list[Port], *, open_all: bool) -> Iterator[str]:
    if any(port.protection == "none" for port in exposed):
        yield (
            "Open ports serve any client that reaches them. Publish them on 127.0.0.1 "
            "only, or remove --open-all (ZEROSTATE_OPEN_ALL) to require tokens."
            if open_all
            else "Open ports accept spans from any client. Remove --open-otlp to require a token."
        )
    if any(port.tls is None for port in exposed):
        yield "Tokens and traces are sent in plaintext. Use --tls-cert and --tls-key for TLS."
