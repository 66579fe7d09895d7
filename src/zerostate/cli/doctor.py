"""``zerostate doctor``: what is installed, which settings hold here, and does a span arrive."""

import importlib.metadata
import os
import platform
import socket
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from zerostate import __version__
from zerostate.cli.failures import EXIT_ENVIRONMENT, EXIT_OK, one_line
from zerostate.cli.options import DEFAULT_UI_URL
from zerostate.cli.output import print_lines
from zerostate.cli.query import QueryClient, open_query
from zerostate.compiled.finder import why_plain
from zerostate.errors import ConfigError, QueryError, TraceNotFoundError

if TYPE_CHECKING:
    from zerostate.telemetry.effective import EffectiveConfig
    from zerostate.telemetry.variables import VariableProblem

CONNECT_TIMEOUT_S: Final = 3.0
"""How long the endpoint may take to accept a connection, in seconds."""

EXPORT_TIMEOUT_S: Final = 10.0
"""How long the test span may take to be delivered, in seconds."""

FIND_TIMEOUT_S: Final = 5.0
"""How long to look for the test span, in seconds."""

SERVICE_NAME: Final = "zerostate-doctor"
"""``service.name`` of the test span where the environment names none."""

_MARKS: Final = {True: "ok ", False: "BAD", None: "-  "}

_NAMED: Final = {"OTEL_SERVICE_NAME": SERVICE_NAME}

_OPTIONAL: Final = {
    "grpcio": "grpc",
    "zstandard": "zstd",
    "structlog": "logs",
    "libp2p": "node",
    "wasmtime": "node",
}
"""Distributions that not everybody needs, and the extra that installs each."""

_PURPOSES: Final = {
    "grpc": "OTLP over gRPC",
    "zstd": "zstd compression",
    "logs": "structured logs",
    "node": "peers and tasks of the network",
}


@dataclass(frozen=True, slots=True)
class Check:
    """One thing looked at."""

    name: str
    is_good: bool | None
    """None: it could not be looked at, or depends on something else; no fault."""
    finding: str

    def line(self) -> str:
        """Return the check for people."""
        return f"  {_MARKS[self.is_good]}  {self.name}: {self.finding}"


async def run_doctor(
    *, url: str | None, shows_defaults: bool = True, peer: Path | None = None
) -> int:
    """Print what holds here, and send one span and look for it.

    What does not keep a task's module in is shown, but is no failure: whether tasks
    are to be run here is not known.

    Args:
        url: Page of the stack in which the test span must be found; None looks at the
            default page, if there is one, and "" at none.
        shows_defaults: List settings that nobody has set, too.
        peer: Settings file of a peer to check, too.

    Returns:
        `EXIT_OK` if no check is bad, else `EXIT_ENVIRONMENT`.
    """
    _show(installed())
    _show(confinement())
    config = _effective()
    _show(_settings(config, shows_defaults=shows_defaults))
    to_correct = [f"  BAD  {problem}" for problem in _variable_problems(config)]
    if to_correct:
        _show(["Environment variables to fix", *to_correct])
    of_peer = [] if peer is None else list(peer_checks(peer))
    if of_peer:
        _show([f"Settings of the peer in {peer}", *(one.line() for one in of_peer)])
    checks = [check async for check in _checks(config, url)]
    _show(["Checks", *(check.line() for check in checks)])
    is_bad = bool(to_correct) or any(
        check.is_good is False for check in (*of_peer, *checks)
    )
    _show([_verdict(checks, is_bad=is_bad)])
    return EXIT_ENVIRONMENT if is_bad else EXIT_OK


def peer_checks(path: Path) -> Iterator[Check]:
    """Yield what is wrong with a peer's settings, and what may not work."""
    from zerostate.node.config import NodeConfig  # noqa: PLC0415  # heavy

    try:
        chain = NodeConfig.load(path).payment_config.chain
    except ConfigError as exc:
        for problem in exc.problems:
            yield Check("to correct", is_good=False, finding=problem)
        return
    yield Check("file", is_good=True, finding="the peer can use it")
    for warning in () if chain is None else chain.warnings():
        yield Check("warning", is_good=None, finding=warning)


def version_of(distribution: str) -> str | None:
    """Return the version of an installed distribution, None if it is not installed."""
    try:
        return importlib.metadata.version(distribution)
    except importlib.metadata.PackageNotFoundError:
        return None


def installed(find: Callable[[str], str | None] = version_of) -> Iterator[str]:
    """Yield the versions of what tracing is done with, and what else can be installed.

    Args:
        find: Returns the version of a distribution, None if it is not installed.
    """
    yield "Installed"
    yield f"  zerostate {__version__}"
    yield f"  Python {platform.python_version()} on {platform.system()}"
    yield f"  hot paths: {_hot_paths()}"
    versions = {name: find(name) for name in _OPTIONAL}
    yield from (f"  {name} {version}" for name, version in versions.items() if version)
    missing = {_OPTIONAL[name] for name, version in versions.items() if version is None}
    if missing:
        yield "Not installed, and needed for this only"
    for extra, purpose in _PURPOSES.items():
        if extra in missing:
            yield f"  {purpose}: pip install 'zerostate[{extra}]'"


def confinement() -> Iterator[str]:
    """Yield what keeps a task's module in; nothing where no tasks can run."""
    if sys.platform != "linux" or version_of("wasmtime") is None:
        return
    from zerostate.execution.confinement_report import (  # noqa: PLC0415  # starts a process
        confinement_report,
    )

    yield "Sandbox for tasks, as just tested"
    for measure in confinement_report():
        mark = "ok " if measure.is_in_force else "off"
        yield f"  {mark}  {measure.name}: {measure.finding}"


def _verdict(checks: list[Check], *, is_bad: bool) -> str:
    if is_bad:
        return "Something is wrong: see the lines marked BAD."
    if all(check.is_good for check in checks):
        return "All is well: a span sent from here arrives."
    return "Nothing is wrong here; whether spans are stored could not be checked."


def _show(section: Iterable[str]) -> None:
    lines = [one_line(line) for line in section]
    if lines:
        print_lines(
            (line, line.startswith(("  BAD", "  off"))) for line in ("", *lines)
        )


def _effective() -> "EffectiveConfig":
    from zerostate.telemetry import TelemetryConfig  # noqa: PLC0415  # heavy
    from zerostate.telemetry.effective import (  # noqa: PLC0415  # heavy
        UNKNOWN_SERVICE,
        resolve,
    )

    found = resolve(TelemetryConfig())
    if found.service_name.startswith(UNKNOWN_SERVICE):
        return resolve(TelemetryConfig(), {**os.environ, **_NAMED})
    return found


def _variable_problems(config: "EffectiveConfig") -> "list[VariableProblem]":
    from zerostate.telemetry.propagators import missing_propagators  # noqa: PLC0415  # heavy

    return [*config.ignored, *missing_propagators()]


def _settings(config: "EffectiveConfig", *, shows_defaults: bool) -> Iterator[str]:
    from zerostate.telemetry.setting_values import without_password  # noqa: PLC0415  # heavy

    yield "Settings for a Python service started here, and where each comes from"
    origins = [
        one for one in config.origins if shows_defaults or one.source != "default"
    ]
    width = max(len(name) for name in ("spans go to", *(one.name for one in origins)))
    for origin in origins:
        source = origin.source
        if origin.value == SERVICE_NAME and "OTEL_SERVICE_NAME" not in os.environ:
            source = "for this test only; a service names itself"
        yield f"  {origin.name:<{width}}  {origin.value}  ({source})"
    if shows_defaults:
        for name in ("limits", "resource_attributes"):
            yield f"  {name:<{width}}  {_shown(name, config)}"
    places = [
        without_password(config.traces_url) if name == "otlp" else name
        for name in config.exporters
    ]
    yield f"  {'spans go to':<{width}}  {', '.join(places) or 'nowhere'}"
    if not shows_defaults:
        yield "  All others have their defaults, which -v shows."


def _shown(name: str, config: "EffectiveConfig") -> str:
    from zerostate.telemetry.resource import resource_attributes  # noqa: PLC0415  # heavy

    if name == "limits":
        return str(config.limits)
    attributes = resource_attributes(config)
    return ", ".join(f"{key}={value}" for key, value in sorted(attributes.items()))


async def _checks(config: "EffectiveConfig", url: str | None) -> AsyncIterator[Check]:
    from zerostate.telemetry.provider import foreign_provider  # noqa: PLC0415  # heavy
    from zerostate.telemetry.sampling.contract import keeps_any_root  # noqa: PLC0415  # heavy

    foreign = foreign_provider()
    yield Check(
        "global provider",
        foreign is None,
        "no other is in the way of init_tracer"
        if foreign is None
        else f"{foreign} is installed already; init_tracer leaves it",
    )
    if not config.enabled:
        yield Check("tracing", is_good=False, finding="disabled: nothing is recorded")
        return
    if not keeps_any_root(config.sampler):
        finding = "OTEL_TRACES_SAMPLER drops all traces that start here"
        yield Check("sampling", is_good=False, finding=finding)
    if "otlp" not in config.exporters:
        where = ", ".join(config.exporters) or "nowhere"
        finding = f"OTEL_TRACES_EXPORTER says where spans go: {where}"
        yield Check("endpoint", None if config.exporters else False, finding)
        return
    reachable = _endpoint(config)
    yield reachable
    if not reachable.is_good:
        return
    sent, trace_id = _send_test_span(config)
    yield sent
    if sent.is_good and url != "":
        yield await _find(url, trace_id)


def _endpoint(config: "EffectiveConfig") -> Check:
    from zerostate.telemetry.destinations import first_hop  # noqa: PLC0415  # heavy
    from zerostate.telemetry.setting_values import without_password  # noqa: PLC0415  # heavy

    shown = without_password(config.traces_url)
    hop = first_hop(config)
    if hop.is_proxy:
        shown += f" through the proxy {hop.host}:{hop.port}"
    if not hop.port:
        return Check("endpoint", is_good=True, finding=f"{shown} is a socket")
    try:
        address = (hop.host, hop.port)
        with socket.create_connection(address, timeout=CONNECT_TIMEOUT_S):
            return Check(
                "endpoint", is_good=True, finding=f"{shown} accepts connections"
            )
    except OSError as exc:
        finding = (
            f"nobody answers at {shown} ({exc.strerror or exc}); start a stack with"
            " `zerostate up`, or set OTEL_EXPORTER_OTLP_ENDPOINT to where one listens"
        )
        return Check("endpoint", is_good=False, finding=finding)


def _send_test_span(config: "EffectiveConfig") -> tuple[Check, str]:
    from zerostate.cli.tracing import DoctorTracer  # noqa: PLC0415  # heavy
    from zerostate.telemetry import (  # noqa: PLC0415  # heavy
        TelemetryHandle,
        TraceCarrier,
    )
    from zerostate.telemetry.sampling import AlwaysOn  # noqa: PLC0415  # heavy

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
    why = ", ".join(sent.dropped) or f"not taken within {EXPORT_TIMEOUT_S:.0f} s"
    if "refused" in sent.dropped:
        why += (
            ", for the reason that was logged; check the port, the headers and the path,"
            " which is /v1/traces for a stack"
        )
    return Check("test span", is_good=False, finding=f"not delivered: {why}"), trace_id


async def _find(named_url: str | None, trace_id: str) -> Check:
    try:
        async with open_query(named_url or DEFAULT_UI_URL) as query:
            return await find_test_span(query, trace_id)
    except QueryError as exc:
        # Another backend than ours has no such page; that is for --url to insist on.
        is_good = None if named_url is None else False
        finding = f"{exc}; --url names the page of a stack elsewhere"
        return Check("found again", is_good=is_good, finding=finding)


async def find_test_span(
    query: QueryClient, trace_id: str, *, timeout_s: float = FIND_TIMEOUT_S
) -> Check:
    """Return what became of the test span: stored, sampled out, held back or lost.

    Raises:
        QueryError: No stack answers.
    """
    page = query.page_url(trace_id)
    found = Check("found again", is_good=True, finding=page)
    if (await query.whole_trace(trace_id, timeout_s=timeout_s))[1]:
        return found
    # In the order of a span's way, so that one which moves on meanwhile is not missed.
    holding = await _holding_pipelines(query)
    if dropped := await _dropped_by(query, trace_id):
        component, reason = dropped
        is_intended = reason == "sampled_out"
        what = "sampled it out" if is_intended else f"lost it: {reason}"
        finding = f"the stack received the span, and {component} {what}"
        return Check("pipelines", is_good=is_intended, finding=finding)
    if (await query.whole_trace(trace_id, timeout_s=0))[1]:
        return found
    if holding:
        finding = (
            f"not stored yet: the pipeline {holding[0]} holds spans back until tail"
            f" sampling has decided; if it keeps this one, it will be at {page}"
        )
        return Check("found again", is_good=None, finding=finding)
    finding = (
        f"not at {query.base_url} within {timeout_s:.0f} s; if that is the page of"
        " another stack, name the right one with --url; its “About” view shows what"
        " became of the spans that it received"
    )
    return Check("found again", is_good=False, finding=finding)


async def _holding_pipelines(query: QueryClient) -> list[str]:
    """Return the names of the pipelines in which spans wait."""
    match await _ask_if_known(query, "/api/zs/ledger"):
        case {"pipelines": dict(pipelines)}:
            return [
                name
                for name, counts in pipelines.items()
                if isinstance(counts, dict) and counts.get("queuedSpans")
            ]
    return []


async def _dropped_by(query: QueryClient, trace_id: str) -> tuple[str, str] | None:
    """Return which component has dropped a span of the trace, and why."""
    match await _ask_if_known(query, "/api/zs/dropped-spans"):
        case {"spans": list(spans)}:
            for span in spans:
                if isinstance(span, dict) and span.get("traceId") == trace_id:
                    return str(span.get("component")), str(span.get("reason"))
    return None


async def _ask_if_known(query: QueryClient, path: str) -> object:
    """Return an answer; None from Jaeger or an older stack, which lack the route."""
    try:
        return await query.ask(path)
    except (QueryError, TraceNotFoundError):
        return None


def _hot_paths() -> str:
    why = why_plain()
    return f"plain Python, which is slower, because {why}" if why else "compiled"
