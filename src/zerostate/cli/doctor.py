"""``zerostate doctor``: report the installation and settings, and test span delivery."""

import importlib.metadata
import os
import platform
import socket
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypedDict

from zerostate import __version__
from zerostate._base.platform.installation import install_command
from zerostate._base.platform.peers import require_linux
from zerostate._base.url_credentials import mask_credentials
from zerostate.cli.failures import EXIT_ENVIRONMENT, EXIT_OK, one_line
from zerostate.cli.options import DEFAULT_UI_URL
from zerostate.cli.output import print_lines
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import T, parse_optional
from zerostate.cli.stack.gaps import fetch_gaps, gap_lines
from zerostate.compiled.finder import fallback_reason
from zerostate.errors import ConfigError, QueryError, TraceNotFoundError
from zerostate.stack.api.native.schemas import DroppedSpans, LedgerCounts

if TYPE_CHECKING:
    from zerostate.telemetry.settings.effective import EffectiveConfig
    from zerostate.telemetry.variables import VariableProblem

CONNECT_TIMEOUT_S: Final = 3.0

EXPORT_TIMEOUT_S: Final = 10.0

FIND_TIMEOUT_S: Final = 5.0
"""Time to wait for the test span to become queryable."""

SERVICE_NAME: Final = "zerostate-doctor"

_HAS_PEERS: Final = sys.platform == "linux"

_MARKS: Final = {True: "ok ", False: "BAD", None: "-  "}

_STACK_CHECKS: Final = ("query", "pipelines")

_DEFAULT_ENVIRON: Final = {"OTEL_SERVICE_NAME": SERVICE_NAME}

_OPTIONAL: Final = {
    "grpcio": "grpc",
    "zstandard": "zstd",
    "structlog": "logs",
    "libp2p": "node",
    "wasmtime": "node",
}
"""Optional distributions, mapped to the extra that installs them."""

_PURPOSES: Final = {
    "instrumentations": "tracing of common libraries",
    "grpc": "OTLP over gRPC",
    "zstd": "zstd compression",
    "logs": "structured logs",
    "node": "task network",
}


class _Health(TypedDict):
    warnings: list[str]


@dataclass(frozen=True, slots=True)
class Check:
    name: str
    is_good: bool | None
    """None if the check was inconclusive, which is not a failure."""
    finding: str

    def line(self) -> str:
        return f"  {_MARKS[self.is_good]}  {self.name}: {self.finding}"


async def run_doctor(
    *, url: str | None, shows_defaults: bool = True, peer: Path | None = None
) -> int:
    """Print the diagnostics, then send a test span and query it back.

    Inactive sandbox measures are reported but do not fail the command, because the
    machine may never execute tasks.

    Args:
        url: URL of the stack that must return the test span. None tries the default URL
            without requiring it, and "" skips the query.
        shows_defaults: Also list settings that have their default value.
        peer: Settings file of a peer to validate.

    Returns:
        `EXIT_OK` if no check failed, otherwise `EXIT_ENVIRONMENT`.
    """
    _print_section(installed())
    _print_section(confinement())
    config = _effective_config()
    _print_section(_settings(config, shows_defaults=shows_defaults))
    variable_errors = [f"  BAD  {problem}" for problem in _variable_problems(config)]
    if variable_errors:
        _print_section(["Invalid environment variables", *variable_errors])
    peer_results = [] if peer is None else list(peer_checks(peer))
    if peer_results:
        _print_section(
            [f"Peer settings ({peer})", *(check.line() for check in peer_results)]
        )
    checks = [check async for check in _checks(config, url)]
    _print_section(["Checks", *(check.line() for check in checks)])
    # The default URL is asked only if this environment exports to a stack there.
    if url or any(check.name in _STACK_CHECKS and check.is_good for check in checks):
        _print_section(await _gaps(url))
    has_failures = bool(variable_errors) or any(
        check.is_good is False for check in (*peer_results, *checks)
    )
    _print_section([_summary(checks, has_failures=has_failures)])
    return EXIT_ENVIRONMENT if has_failures else EXIT_OK


def peer_checks(path: Path) -> Iterator[Check]:
    """Yield the errors and warnings for a peer's settings file."""
    require_linux()
    from zerostate.node.config import NodeConfig  # noqa: PLC0415  # slow

    try:
        chain = NodeConfig.load(path).payment_config.chain
    except ConfigError as exc:
        for problem in exc.problems:
            yield Check("error", is_good=False, finding=problem)
        return
    yield Check("file", is_good=True, finding="valid")
    for warning in () if chain is None else chain.warnings():
        yield Check("warning", is_good=None, finding=warning)


def version_of(distribution: str) -> str | None:
    try:
        return importlib.metadata.version(distribution)
    except importlib.metadata.PackageNotFoundError:
        return None


def installed(find: Callable[[str], str | None] = version_of) -> Iterator[str]:
    """Yield the installed versions and the install commands for missing extras."""
    from zerostate.telemetry.program.advice import IN_EXTRA, PREFIX  # noqa: PLC0415  # slow to import

    yield "Installed"
    yield f"  zerostate {__version__}"
    yield f"  Python {platform.python_version()} on {platform.system()}"
    yield f"  hot paths: {_hot_paths()}"
    versions = {name: find(name) for name in _OPTIONAL}
    yield from (f"  {name} {version}" for name, version in versions.items() if version)
    missing = {_OPTIONAL[name] for name, version in versions.items() if version is None}
    if not all(find(PREFIX + suffix) for suffix in IN_EXTRA.values()):
        missing.add("instrumentations")
    if not _HAS_PEERS:
        missing.discard("node")
    if missing:
        yield "Optional, not installed"
    for extra, purpose in _PURPOSES.items():
        if extra in missing:
            yield f"  {purpose}: {install_command(extra)}"


def confinement() -> Iterator[str]:
    """Yield the status of each sandbox measure, if tasks can run on this machine."""
    if not _HAS_PEERS or version_of("wasmtime") is None:
        return
    from zerostate.execution.confinement_report import (  # noqa: PLC0415  # starts a process
        confinement_report,
    )

    yield "Task sandbox (self-test)"
    for measure in confinement_report():
        mark = "ok " if measure.is_in_force else "off"
        yield f"  {mark}  {measure.name}: {measure.finding}"


def _summary(checks: list[Check], *, has_failures: bool) -> str:
    if has_failures:
        return "Some checks failed: see the lines marked BAD."
    if all(check.is_good for check in checks):
        return "All checks passed: the test span was delivered."
    return "No problems found, but span storage could not be verified."


def _print_section(section: Iterable[str]) -> None:
    lines = [one_line(line) for line in section]
    if lines:
        print_lines(
            (line, line.startswith(("  BAD", "  off"))) for line in ("", *lines)
        )


def _effective_config() -> "EffectiveConfig":
    from zerostate.telemetry import TelemetryConfig  # noqa: PLC0415  # slow
    from zerostate.telemetry.settings.effective import (  # noqa: PLC0415  # slow
        UNKNOWN_SERVICE,
        resolve,
    )

    config = resolve(TelemetryConfig())
    if config.service_name.startswith(UNKNOWN_SERVICE):
        return resolve(TelemetryConfig(), {**os.environ, **_DEFAULT_ENVIRON})
    return config


def _variable_problems(config: "EffectiveConfig") -> "list[VariableProblem]":
    from zerostate.telemetry.propagators import missing_propagators  # noqa: PLC0415  # slow

    return [*config.ignored, *missing_propagators()]


def _settings(config: "EffectiveConfig", *, shows_defaults: bool) -> Iterator[str]:
    yield "Effective telemetry settings (source in parentheses)"
    origins = [
        origin
        for origin in config.origins
        if shows_defaults or origin.source != "default"
    ]
    width = max(
        len(name) for name in ("exporting to", *(origin.name for origin in origins))
    )
    for origin in origins:
        source = origin.source
        if origin.value == SERVICE_NAME and "OTEL_SERVICE_NAME" not in os.environ:
            source = "test span only; each service sets its own name"
        yield f"  {origin.name:<{width}}  {origin.value}  ({source})"
    if shows_defaults:
        for name in ("limits", "resource_attributes"):
            yield f"  {name:<{width}}  {_format_setting(name, config)}"
    destinations = [
        mask_credentials(config.traces_url) if name == "otlp" else name
        for name in config.exporters
    ]
    yield f"  {'exporting to':<{width}}  {', '.join(destinations) or 'nowhere'}"
    if not shows_defaults:
        yield "  Other settings have their default values; use -v to list them."


def _format_setting(name: str, config: "EffectiveConfig") -> str:
    from zerostate.telemetry.settings.resource import resource_attributes  # noqa: PLC0415  # slow

    if name == "limits":
        return str(config.limits)
    attributes = resource_attributes(config)
    return ", ".join(f"{key}={value}" for key, value in sorted(attributes.items()))


async def _checks(config: "EffectiveConfig", url: str | None) -> AsyncIterator[Check]:
    from zerostate.telemetry.provider import third_party_provider  # noqa: PLC0415  # slow
    from zerostate.telemetry.sampling.contract import samples_any_root  # noqa: PLC0415  # slow

    foreign = third_party_provider()
    yield Check(
        "global provider",
        foreign is None,
        "no conflicting provider"
        if foreign is None
        else f"{foreign} is already installed; init_tracer will not replace it",
    )
    if not config.enabled:
        yield Check("tracing", is_good=False, finding="disabled: nothing is recorded")
        return
    if not samples_any_root(config.sampler):
        finding = "OTEL_TRACES_SAMPLER drops all root spans"
        yield Check("sampling", is_good=False, finding=finding)
    if "otlp" not in config.exporters:
        exporters = ", ".join(config.exporters) or "nowhere"
        finding = f"OTEL_TRACES_EXPORTER sends spans to: {exporters}"
        yield Check("endpoint", None if config.exporters else False, finding)
        return
    reachable = _check_endpoint(config)
    yield reachable
    if not reachable.is_good:
        return
    sent, trace_id = _send_test_span(config)
    yield sent
    if sent.is_good and url != "":
        yield await _check_query(url, trace_id)
        for warning in await _stack_warnings(url):
            yield Check("stack", is_good=False, finding=warning)


def _check_endpoint(config: "EffectiveConfig") -> Check:
    from zerostate.telemetry.settings.destinations import first_hop  # noqa: PLC0415  # slow

    endpoint = mask_credentials(config.traces_url)
    hop = first_hop(config)
    if hop.is_proxy:
        endpoint += f" through the proxy {hop.host}:{hop.port}"
    if not hop.port:
        return Check("endpoint", is_good=True, finding=f"{endpoint} is a socket")
    try:
        address = (hop.host, hop.port)
        with socket.create_connection(address, timeout=CONNECT_TIMEOUT_S):
            return Check(
                "endpoint", is_good=True, finding=f"{endpoint} accepts connections"
            )
    except OSError as exc:
        finding = (
            f"cannot connect to {endpoint} ({exc.strerror or exc}); start a stack with"
            " `zerostate up`, or set OTEL_EXPORTER_OTLP_ENDPOINT to a running one"
        )
        return Check("endpoint", is_good=False, finding=finding)


def _send_test_span(config: "EffectiveConfig") -> tuple[Check, str]:
    from zerostate.cli.tracing import DoctorTracer  # noqa: PLC0415  # slow
    from zerostate.telemetry import (  # noqa: PLC0415  # slow
        TelemetryHandle,
        TraceCarrier,
    )
    from zerostate.telemetry.sampling import AlwaysOn  # noqa: PLC0415  # slow

    try:
        telemetry = TelemetryHandle(replace(config, sampler=AlwaysOn()))
    except ConfigError as exc:
        return Check("test span", is_good=False, finding=str(exc)), ""
    with telemetry:
        with DoctorTracer(telemetry.provider).trace_test():
            trace_id = TraceCarrier.inject().trace_id
        telemetry.force_flush(EXPORT_TIMEOUT_S)
        stats = telemetry.stats()
    sent = stats.destinations["otlp"]
    if sent.exported:
        return Check("test span", is_good=True, finding=f"trace {trace_id}"), trace_id
    reason = ", ".join(sent.dropped) or f"timed out after {EXPORT_TIMEOUT_S:.0f} s"
    if "refused" in sent.dropped:
        reason += (
            " (see the log); check the port, the headers and the path (/v1/traces for"
            " a stack)"
        )
    return Check(
        "test span", is_good=False, finding=f"not delivered: {reason}"
    ), trace_id


async def _check_query(named_url: str | None, trace_id: str) -> Check:
    try:
        async with open_query(named_url or DEFAULT_UI_URL) as query:
            return await find_test_span(query, trace_id)
    except QueryError as exc:
        # Other backends lack this query API, so this only fails with an explicit --url.
        is_good = None if named_url is None else False
        finding = f"{exc}; use --url to query another stack"
        return Check("query", is_good=is_good, finding=finding)


async def _stack_warnings(url: str | None) -> list[str]:
    """Return what a running stack reports about itself, such as failing notifications."""
    try:
        async with open_query(url or DEFAULT_UI_URL) as query:
            health = await _request_optional(query, "/healthz", _Health)
    except QueryError:
        return []
    return health["warnings"] if health else []


async def _gaps(url: str | None) -> list[str]:
    """List what services do not send. That fails no check, because it may be intended."""
    try:
        async with open_query(url or DEFAULT_UI_URL) as query:
            response = await fetch_gaps(query, {"since": "1h"})
    except QueryError:
        return []
    lines = gap_lines(response["gaps"], limit=len(response["gaps"]))
    if not lines:
        return []
    if not response["complete"]:
        lines.append("There may be more; the page of each service lists its own.")
    return ["Telemetry not received in the last hour", *(f"  {line}" for line in lines)]


async def find_test_span(
    query: QueryClient, trace_id: str, *, timeout_s: float = FIND_TIMEOUT_S
) -> Check:
    """Report whether the test span was stored, sampled out, buffered or dropped.

    Raises:
        QueryError: The stack is unreachable.
    """
    url = query.trace_url(trace_id)
    stored = Check("query", is_good=True, finding=url)
    if (await query.wait_for_trace(trace_id, timeout_s=timeout_s))[1]:
        return stored
    # Check the stages in pipeline order, so that a span that advances is not missed.
    buffering = await _buffering_pipelines(query)
    if dropped := await _dropped_by(query, trace_id):
        component, reason = dropped
        is_intended = reason == "sampled_out"
        outcome = "sampled it out" if is_intended else f"dropped it: {reason}"
        finding = f"the stack received the span, and {component} {outcome}"
        return Check("pipelines", is_good=is_intended, finding=finding)
    if (await query.wait_for_trace(trace_id, timeout_s=0))[1]:
        return stored
    if buffering:
        finding = (
            f"not stored yet: pipeline {buffering[0]} is waiting for a tail sampling"
            f" decision; if sampled, the span will appear at {url}"
        )
        return Check("query", is_good=None, finding=finding)
    finding = (
        f"not found at {query.base_url} within {timeout_s:.0f} s; check that --url"
        " refers to the receiving stack, and see its Status page for dropped spans"
    )
    return Check("query", is_good=False, finding=finding)


async def _buffering_pipelines(query: QueryClient) -> list[str]:
    ledger = await _request_optional(query, "/api/zs/ledger", LedgerCounts)
    pipelines = ledger["pipelines"] if ledger else {}
    return [name for name, counts in pipelines.items() if counts["queuedSpans"]]


async def _dropped_by(query: QueryClient, trace_id: str) -> tuple[str, str] | None:
    """Return the component that dropped a span of the trace, and its reason."""
    dropped = await _request_optional(query, "/api/zs/dropped-spans", DroppedSpans)
    for span in dropped["spans"] if dropped else ():
        if span["traceId"] == trace_id:
            return span["component"], span["reason"]
    return None


async def _request_optional(query: QueryClient, path: str, kind: type[T]) -> T | None:
    """Return the response, or None if the backend does not support the endpoint."""
    try:
        return parse_optional(kind, await query.request(path))
    except (QueryError, TraceNotFoundError):
        return None


def _hot_paths() -> str:
    reason = fallback_reason()
    return f"pure Python (slower) because {reason}" if reason else "compiled"
