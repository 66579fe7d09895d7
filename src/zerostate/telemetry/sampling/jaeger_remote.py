"""A sampler that asks a server how much to sample, by Jaeger's remote sampling protocol."""

import http.client
import logging
import os
import threading
import weakref
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, final
from urllib.parse import quote, urlsplit

from opentelemetry.context import (
    _SUPPRESS_INSTRUMENTATION_KEY,  # instrumentations look for it
    attach,
    set_value,
)
from opentelemetry.trace import Link, SpanContext, SpanKind
from opentelemetry.util.types import AttributeValue
from typing_extensions import override

from zerostate.clock import Clock, SystemClock
from zerostate.telemetry.export.tls import TlsConfig
from zerostate.telemetry.locks import ForkSafeLock
from zerostate.telemetry.sampling.basic import ConsistentProbability
from zerostate.telemetry.sampling.contract import (
    ComposableSampler,
    Decision,
    Intent,
    Query,
    settle,
)
from zerostate.telemetry.sampling.strategy import (
    MAX_OPERATIONS,
    Strategy,
    parse_strategy,
)
from zerostate.telemetry.token_bucket import BucketTable

DEFAULT_ENDPOINT: Final = "http://localhost:5778"
DEFAULT_POLL_S: Final = 60.0
"""As in Jaeger's own clients."""
DEFAULT_RATE: Final = 0.001
"""Likewise: until a server answers."""

SHORTEST_POLL_S: Final = 1.0
"""What is asked more often changes nothing."""

TIMEOUT_S: Final = 5.0
_MAX_ANSWER_BYTES: Final = 4 * 1024 * 1024

Fetch = Callable[[], bytes]
"""Returns a server's answer; raises `OSError` or `ValueError` if there is none."""


@final
class JaegerRemote(ComposableSampler):
    """Samples as a server says, for each operation of the service.

    A thread asks the server from time to time. While it is away, the last answer counts,
    and before the first one an initial rate: nothing ever waits for it. Decides about each
    span; wrap it in `ParentBased` to follow a parent.

    Args:
        fetch: Asks the server; see `ask_server`.
        poll_s: Between two questions, in seconds.
        initial_rate: The share of traces to keep until there is an answer.
        has_thread: False if the caller calls `ask` from time to time.
        clock: Tells the time.

    Raises:
        ValueError: `initial_rate` is not from 0 to 1, or `poll_s` is no time.
    """

    def __init__(
        self,
        fetch: Fetch,
        *,
        poll_s: float = DEFAULT_POLL_S,
        initial_rate: float = DEFAULT_RATE,
        has_thread: bool = True,
        clock: Clock | None = None,
    ) -> None:
        if not 0 <= poll_s <= threading.TIMEOUT_MAX:
            raise ValueError(f"{poll_s} is no time between two questions")
        self._fetch = fetch
        self._poll_s = max(poll_s, SHORTEST_POLL_S)
        self._clock = clock if clock is not None else SystemClock()
        self._lock = ForkSafeLock()
        self._use(Strategy(ConsistentProbability(initial_rate)))
        self._is_asking = not has_thread
        self._is_away = False
        if has_thread:
            _SAMPLERS.add(self)

    @override
    def intent(self, query: Query) -> Intent:
        """Return what the server says about the span's name."""
        if not self._is_asking:
            self._begin_to_ask()
        return self._strategy.sampler.intent(query)

    @override
    def decide(
        self,
        *,
        parent: SpanContext | None,
        trace_id: int,
        name: str,
        kind: SpanKind,
        attributes: Mapping[str, AttributeValue] | None,
        links: Sequence[Link],
    ) -> Decision:
        """Return what the server says, and keep a few of the operations that are rare."""
        query = Query(parent, trace_id, name, kind, attributes, links)
        decision = settle(query, self.intent(query))
        least = self._least
        if least is None:
            return decision
        with self._lock:
            is_rare = least.take(name, self._clock.monotonic_ns())
        if decision.sampled or not is_rare:
            return decision
        # Nobody can tell how many others it stands for.
        return settle(query, Intent(0, is_reliable=False))

    def ask(self) -> None:
        """Ask the server, and go on as before if it does not answer."""
        logger = logging.getLogger("zerostate.telemetry")
        try:
            strategy = parse_strategy(self._fetch())
        except (OSError, ValueError, http.client.HTTPException) as error:
            if not self._is_away:
                logger.warning(
                    "telemetry: no answer about sampling: %s; sampling as before", error
                )
            self._is_away = True
            return
        if self._is_away:
            logger.warning("telemetry: there is an answer about sampling again")
        self._is_away = False
        self._use(strategy)

    def _use(self, strategy: Strategy) -> None:
        per_second = strategy.least_per_second
        self._least = (
            BucketTable(per_second, max(1.0, per_second), MAX_OPERATIONS)
            if per_second
            else None
        )
        self._strategy = strategy

    def _begin_to_ask(self) -> None:
        with self._lock:
            if self._is_asking:
                return
            self._is_asking = True
        try:
            threading.Thread(
                target=_ask_on,
                args=(weakref.ref(self), self._poll_s),
                name="zerostate-sampling",
                daemon=True,
            ).start()
        except RuntimeError:
            # No more threads, or the program ends: the initial rate stays.
            self._is_away = True

    def after_fork(self) -> None:
        """Ask from the child, too; the thread stayed with its parent."""
        self._is_asking = False

    @override
    def __repr__(self) -> str:
        return f"JaegerRemote({self._strategy.sampler!r})"


def ask_server(
    endpoint: str,
    service: str,
    headers: Mapping[str, str] | None = None,
    ca_file: str | None = None,
) -> Fetch:
    """Return what asks the server at `endpoint`, such as ``http://localhost:5778``.

    Args:
        endpoint: The server's address.
        service: Whose strategy to ask for.
        headers: What to send, such as a token.
        ca_file: Who must have signed the server's certificate; None for the system's
            authorities.

    Raises:
        ValueError: `endpoint` is no URL of HTTP.
        ConfigError: `ca_file` cannot be used.
    """
    url = urlsplit(endpoint)
    if url.scheme not in {"http", "https"} or not url.hostname:
        raise ValueError(f"endpoint: {endpoint[:80]!r} is no URL of http or https")
    host, port = url.hostname, url.port
    connect: Callable[[], http.client.HTTPConnection]
    if url.scheme == "https":
        context = TlsConfig(ca_file=ca_file).context()
        connect = partial(
            http.client.HTTPSConnection, host, port, timeout=TIMEOUT_S, context=context
        )
    else:
        connect = partial(http.client.HTTPConnection, host, port, timeout=TIMEOUT_S)
    sent = {"accept": "application/json", **(headers or {})}
    path = f"{url.path.rstrip('/') or '/sampling'}?service={quote(service, safe='')}"

    def fetch() -> bytes:
        connection = connect()
        try:
            connection.request("GET", path, headers=sent)
            answer = connection.getresponse()
            body = answer.read(_MAX_ANSWER_BYTES)
        finally:
            connection.close()
        if answer.status != http.client.OK:
            raise ValueError(f"{endpoint} answers {answer.status}")
        return body

    return fetch


def _ask_on(sampler: "weakref.ref[JaegerRemote]", poll_s: float) -> None:
    # A question that is traced would be a trace to ask about.
    attach(set_value(_SUPPRESS_INSTRUMENTATION_KEY, True))
    pause = threading.Event()
    while (alive := sampler()) is not None:
        alive.ask()
        del alive
        pause.wait(poll_s)


_SAMPLERS: Final["weakref.WeakSet[JaegerRemote]"] = weakref.WeakSet()


def _after_fork_in_child() -> None:
    for sampler in list(_SAMPLERS):
        sampler.after_fork()


if hasattr(os, "register_at_fork"):  # not on Windows, which does not fork
    os.register_at_fork(after_in_child=_after_fork_in_child)
