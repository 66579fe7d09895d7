"""The dependency that an error names, or whose driver raised it. Many drivers record no span for a connection.

The cause is the message broker if sending fails with a connection error, or inside a
known client library. If the workers do not resume when sending succeeds again, their
stop is a separate incident.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from zerostate.trace_analysis.error_groups.fingerprint import root_cause
from zerostate.trace_analysis.error_groups.stack_traces import parse_stack_trace
from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.saturation import host_of
from zerostate.trace_analysis.incidents.reasons.context import ReasonContext, Reasons
from zerostate.trace_analysis.incidents.reasons.exceptions import (
    exception_text,
    nearest_exception,
)
from zerostate.trace_analysis.incidents.search.infrastructure import (
    BROKER,
    CONNECTION_ERRORS,
    UNREACHABLE_ERRORS,
)
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import fact

_WORD: Final = re.compile(r"\w+(?:[.-]\w+)*")

_BROKER_CLIENTS: Final = re.compile(
    r"(?:node_modules/|-packages/|/gems/)"
    r"(?P<package>kombu|amqp|amqplib|pika|aio_pika|aiormq|bunny|kafka|aiokafka|kafkajs"
    r"|confluent_kafka|rdkafka|nats|rq|bullmq|bull|sidekiq)(?:/|-\d)"
    r"| (?P<namespace>org\.apache\.kafka|com\.rabbitmq|Confluent\.Kafka|RabbitMQ\.Client)\."
)
_TRANSPORTS: Final = re.compile(
    r"/lib/python[\d.]+/(?!\w+-packages/)|/lib/ruby/[\d.]+/|^node:| (?:java|sun|jdk|System)\."
    r"|(?:node_modules/|-packages/|/gems/)(?:(?:io)?redis|connection_pool)\b"
)
"""Matches the frames through which a broker's client reaches the network."""

_SOCKETS: Final = re.compile(
    r"/(?:socket|ssl|selectors)\.(?:py|rb)\b|^node:(?:net|tls)\b"
    r"| (?:java\.net|sun\.nio\.ch|System\.Net)\.|/(?:io)?redis\b"
)
"""Matches those of `_TRANSPORTS` that wait for the network, unlike a timer or a lock."""


@rule
def named_dependency(context: ReasonContext, error: Reason) -> Reasons:
    """Yield the only dependency that the exception or the log record of failures names."""
    own = context.main.series
    is_unknown = context.suspect.server == own.service or (
        own.signal is Signal.CONNECTION and "://" not in own.server
    )
    if context.suspect.mechanism or not (context.is_failure and is_unknown):
        return unmet("nothing failed, or the spans already show the cause")
    quoted = error.value("error") or error.value("message")
    exceptions = _exceptions_of_spans(context)
    logged = [
        each.exception
        for each in context.logs
        if any(each.exception)
        for _ in each.traces
    ]
    sources = [Counter([quoted]), *(_chains(quoted, e) for e in (exceptions, logged))]
    subsystems = defaultdict(set)
    for series in context.timeline.series:
        if series.service == own.service and series.signal is Signal.CALL:
            subsystems[series.server].add(series.subsystem)
    kind, named = (
        "dependency",
        [each for each in subsystems if any(_is_named(e, each) for e in sources)],
    )
    if not named:
        kind, raiser = "driver", _raiser(exceptions)
        named = [each for each in subsystems if _is_driver(raiser, each)]
    if not named and (package := _broker_client(quoted, exceptions or logged)):
        claim = fact("broker_client", package=package)
        yield error._replace(kind="dependency", claim=claim, cause=BROKER)
        return None
    if len(named) != 1:
        return unmet("the error does not name exactly one dependency", named=len(named))
    [server] = named
    name = min(subsystems[server]) if len(subsystems[server]) == 1 else server
    claim = fact(kind, name=name)
    # The summary quotes the error, so it may show the address already.
    yield error._replace(
        kind="dependency",
        claim=claim,
        is_stated=_has_address(quoted, server),
        cause=name,
    )
    return None


def status_message(context: ReasonContext) -> Reason | None:
    """Return the error that the summary quotes, for failures without an exception or a log record."""
    labels = context.timeline.labels
    errors = Counter(labels[code].error for code in context.main.rows["label"].tolist())
    if not (context.is_failure and errors):
        return None
    [(error, hits)] = errors.most_common(1)
    if 2 * hits <= errors.total():
        return None
    proof = context.of_failed(hits, errors.total())
    return Reason("exception", fact("exception", error=error), proof, context.query())


def _has_address(text: str, server: str) -> bool:
    port = server.rpartition(":")[2]
    return port.isdigit() and {host_of(server), port} <= set(_WORD.findall(text))


def _is_named(texts: Counter[str], server: str) -> bool:
    """Return whether more than half of the error messages contain a server's host and port."""
    hits = sum(count for text, count in texts.items() if _has_address(text, server))
    return 2 * hits > texts.total()


def _exceptions_of_spans(context: ReasonContext) -> list[Sequence[str]]:
    """Return the exception of each failure whose spans were read, or empty fields."""
    rows = context.sample.affected
    return [
        nearest_exception(spans, key) or ("", "", "")
        for key, spans in zip(
            rows["span"].tolist(), context.spans_of(rows), strict=True
        )
        if spans
    ]


def _chains(error: str, exceptions: Sequence[Sequence[str]]) -> Counter[str]:
    """Count the exception chains whose root is `error`, each joined into one string.

    The wrapping exceptions are included because a socket error itself rarely names the address.
    """
    texts = Counter[str]()
    for each, count in Counter(map(tuple, exceptions)).items():
        if exception_text(each) == error:
            texts[" ".join([error, *root_cause(*each).wrappers])] += count
    return texts


def _raiser(exceptions: Sequence[Sequence[str]]) -> str:
    """Return the innermost frame that most of the failures have, or an empty string."""
    frames = Counter[str]()
    for *_, stack_trace in exceptions:
        chain = parse_stack_trace(stack_trace)
        innermost = next((each.frames[0] for each in chain if each.frames), None)
        frames[f"{innermost.path} {innermost.function}" if innermost else ""] += 1
    return next((e for e, count in frames.items() if 2 * count > frames.total()), "")


def _broker_client(error: str, exceptions: Sequence[Sequence[str]]) -> str:
    """Return the client library that failed to reach a broker in most failures, or ''.

    Only the innermost frames count, because such a library also calls every job. It
    also limits the time of jobs, so a timeout counts only if it came from the network.
    """
    if not re.search(UNREACHABLE_ERRORS, error):
        return ""
    is_connection_error = bool(re.search(CONNECTION_ERRORS, error))
    clients = Counter[str]()
    for stack_trace, count in Counter(each[-1] for each in exceptions).items():
        frames = [
            f"{frame.path} {frame.function}".replace("\\", "/")
            for thrown in parse_stack_trace(stack_trace)
            for frame in thrown.frames
        ]
        inner = list(takewhile(_TRANSPORTS.search, frames))
        match = _BROKER_CLIENTS.search(next(iter(frames[len(inner) :]), ""))
        if match and (is_connection_error or any(map(_SOCKETS.search, inner))):
            clients[match["package"] or match["namespace"]] += count
    is_majority = 2 * clients.total() > len(exceptions)
    return clients.most_common(1)[0][0] if is_majority else ""


def _is_driver(frame: str, server: str) -> bool:
    """Return whether a frame is in an installed package that is named after a database system."""
    system, is_database, _ = server.partition("://")
    package = (
        rf"(?:node_modules/@?|-packages/|/gems/|\b(?:org|com)\.)\w*{re.escape(system)}"
    )
    return bool(
        is_database and re.search(package, frame.replace("\\", "/"), re.IGNORECASE)
    )
