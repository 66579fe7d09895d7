"""Sampler that polls a server for its strategy, using Jaeger's remote sampling protocol."""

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
from zerostate.telemetry.runtime.locks import ForkSafeLock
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
from zerostate.telemetry.sampling.token_bucket import BucketTable

DEFAULT_ENDPOINT: Final = "http://localhost:5778"
DEFAULT_POLL_S: Final = 60.0
"""Default polling interval, as in Jaeger's clients."""
DEFAULT_RATE: Final = 0.001
"""Sampling rate until the first response, as in Jaeger's clients."""

MIN_POLL_S: Final = 1.0

TIMEOUT_S: Final = 5.0
_MAX_RESPONSE_BYTES: Final = 4 * 1024 * 1024

Fetch = Callable[[], bytes]
"""Returns the response body, or raises `OSError` or `ValueError`."""


@final
class JaegerRemote(ComposableSampler):
    """Sampler that applies per-operation strategies from a remote server.

    A background thread polls the server, so sampling never blocks on it. The last strategy
    stays in effect while the server is unavailable. Wrap the sampler in `ParentBased` to
    follow the parent.

    Args:
        fetch: Requests the strategy from the server.
        poll_s: Polling interval.
        initial_rate: Sampling rate until the first response.
        has_thread: If False, the caller must call `poll` periodically.

    Raises:
        ValueError: `initial_rate` is not between 0 and 1, or `poll_s` is out of range.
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
            raise ValueError(f"invalid polling interval: {poll_s} s")
        self._fetch = fetch
        self._poll_s = max(poll_s, MIN_POLL_S)
        self._clock = clock if clock is not None else SystemClock()
        self._lock = ForkSafeLock()
        self._apply(Strategy(ConsistentProbability(initial_rate)))
        self._is_polling = not has_thread
        self._is_unavailable = False
        if has_thread:
            _SAMPLERS.add(self)

    @override
    def intent(self, query: Query) -> Intent:
        """Return the current strategy's intent for the span."""
        if not self._is_polling:
            self._start_polling()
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
        """Apply the current strategy, with a guaranteed minimum rate per operation."""
        query = Query(parent, trace_id, name, kind, attributes, links)
        decision = settle(query, self.intent(query))
        lower_bounds = self._lower_bounds
        if lower_bounds is None:
            return decision
        with self._lock:
            is_rare = lower_bounds.take(name, self._clock.monotonic_ns())
        if decision.sampled or not is_rare:
            return decision
        # The sampling probability of a lower-bound span is unknown.
        return settle(query, Intent(0, is_reliable=False))

    def poll(self) -> None:
        """Fetch and apply the strategy; on failure, retain the current one."""
        logger = logging.getLogger("zerostate.telemetry")
        try:
            strategy = parse_strategy(self._fetch())
        except (OSError, ValueError, http.client.HTTPException) as error:
            if not self._is_unavailable:
                logger.warning(
                    "telemetry: failed to fetch sampling strategy: %s; using the previous one",
                    error,
                )
            self._is_unavailable = True
            return
        if self._is_unavailable:
            logger.warning("telemetry: sampling server is available again")
        self._is_unavailable = False
        self._apply(strategy)

    def _apply(self, strategy: Strategy) -> None:
        per_second = strategy.least_per_second
        self._lower_bounds = (
            BucketTable(per_second, max(1.0, per_second), MAX_OPERATIONS)
            if per_second
            else None
        )
        self._strategy = strategy

    def _start_polling(self) -> None:
        with self._lock:
            if self._is_polling:
                return
            self._is_polling = True
        try:
            threading.Thread(
                target=_poll_loop,
                args=(weakref.ref(self), self._poll_s),
                name="zerostate-sampling",
                daemon=True,
            ).start()
        except RuntimeError:
            # Thread limit or interpreter shutdown: the initial rate stays in effect.
            self._is_unavailable = True

    def after_fork(self) -> None:
        """Restart polling in a forked child, which does not inherit the thread."""
        self._is_polling = False

    @override
    def __repr__(self) -> str:
        return f"JaegerRemote({self._strategy.sampler!r})"


def strategy_fetcher(
    endpoint: str,
    service: str,
    headers: Mapping[str, str] | None = None,
    ca_file: str | None = None,
) -> Fetch:
    """Return a function that fetches the strategy for `service` from `endpoint`.

    Args:
        endpoint: Server URL, such as ``http://localhost:5778``.
        headers: Request headers, for example for authentication.
        ca_file: CA certificates; defaults to the system trust store.

    Raises:
        ValueError: `endpoint` is not an HTTP or HTTPS URL.
        ConfigError: `ca_file` is unreadable or invalid.
    """
    url = urlsplit(endpoint)
    if url.scheme not in {"http", "https"} or not url.hostname:
        raise ValueError(f"endpoint: {endpoint[:80]!r} is not an http or https URL")
    host, port = url.hostname, url.port
    connect: Callable[[], http.client.HTTPConnection]
    if url.scheme == "https":
        context = TlsConfig(ca_file=ca_file).context()
        connect = partial(
            http.client.HTTPSConnection, host, port, timeout=TIMEOUT_S, context=context
        )
    else:
        connect = partial(http.client.HTTPConnection, host, port, timeout=TIMEOUT_S)
    request_headers = {"accept": "application/json", **(headers or {})}
    path = f"{url.path.rstrip('/') or '/sampling'}?service={quote(service, safe='')}"

    def fetch() -> bytes:
        connection = connect()
        try:
            connection.request("GET", path, headers=request_headers)
            response = connection.getresponse()
            body = response.read(_MAX_RESPONSE_BYTES)
        finally:
            connection.close()
        if response.status != http.client.OK:
            raise ValueError(f"{endpoint} responded with HTTP {response.status}")
        return body

    return fetch


def _poll_loop(sampler: "weakref.ref[JaegerRemote]", poll_s: float) -> None:
    # Suppress instrumentation, so that polling does not generate traces.
    attach(set_value(_SUPPRESS_INSTRUMENTATION_KEY, True))
    timer = threading.Event()
    while (alive := sampler()) is not None:
        alive.poll()
        del alive
        timer.wait(poll_s)


_SAMPLERS: Final["weakref.WeakSet[JaegerRemote]"] = weakref.WeakSet()


def _after_fork_in_child() -> None:
    for sampler in list(_SAMPLERS):
        sampler.after_fork()


if hasattr(os, "register_at_fork"):  # not on Windows, which does not fork
    os.register_at_fork(after_in_child=_after_fork_in_child)
