"""Asynchronous client that submits states to watchtowers.

Only a channel's latest state matters, so it replaces any queued one. Each watchtower
receives new states at most every `ROUND_S` seconds; if the peer crashes in between, it
is protected up to the previous state.
"""

import http.client
import json
import logging
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Final, final
from urllib.parse import SplitResult, urlsplit

import trio

from zerostate._base.backoff import Backoff
from zerostate.ids import ChannelId
from zerostate.payment.watchtower.intake import STATE_TYPE, STATES_PATH, Rejection

ROUND_S: Final = 1.0
"""Minimum interval between submission rounds to one watchtower."""

MAX_WAITING: Final = 10_000
"""Maximum queued channels per watchtower, at about 1 KiB each."""

TIMEOUT_S: Final = 5.0

MAX_BACKOFF_S: Final = 60.0

MAX_ATTEMPTS: Final = 100
"""Maximum attempts per rejected state.

They span over an hour, to allow the channel's deposit to confirm.
"""

MAX_RESPONSE_BYTES: Final = 1 << 16
"""Maximum number of response bytes to read."""

_log: Final = logging.getLogger(__name__)
_RETRIED: Final = frozenset(
    {
        HTTPStatus.NOT_FOUND,
        HTTPStatus.INSUFFICIENT_STORAGE,
        HTTPStatus.SERVICE_UNAVAILABLE,
    }
)


@dataclass(slots=True)
class SubmissionCounts:
    submitted: int = 0
    """Accepted states."""

    failures: int = 0
    """Submissions that got no response."""

    dropped: int = 0
    """States dropped because the watchtower or the local queue was full."""

    refused: Counter[str] = field(default_factory=Counter)
    """Rejections by `Rejection` code (``other`` if unknown), including those later retried."""


@dataclass(slots=True)
class _Submission:
    state: bytes
    attempts: int = 0
    not_before_s: float = 0.0


@final
class WatchtowerClient:
    """Client that submits this peer's latest channel states to its watchtowers.

    Each URL must have been validated with `zerostate.payment.config.tower_url_problem`.
    """

    def __init__(self, urls: Sequence[str]) -> None:
        self._submitters: Final = tuple(_Submitter(urlsplit(url)) for url in urls)

    @property
    def counts(self) -> tuple[SubmissionCounts, ...]:
        return tuple(submitter.counts for submitter in self._submitters)

    def submit(self, channel_id: ChannelId, state: bytes) -> None:
        """Submit a co-signed state to every watchtower in the background; never raises.

        Must be called in the event loop of `run`.
        """
        for submitter in self._submitters:
            submitter.put(channel_id, state)

    async def run(self) -> None:
        """Submit states until cancelled. A submission in flight at that time may be lost."""
        async with trio.open_nursery() as nursery:
            for submitter in self._submitters:
                nursery.start_soon(submitter.run)


@final
class _Submitter:
    def __init__(self, url: SplitResult) -> None:
        self.counts: Final = SubmissionCounts()
        self._url = url
        self._waiting: dict[ChannelId, _Submission] = {}
        self._woken = trio.Event()
        self._backoff = Backoff(ROUND_S, MAX_BACKOFF_S)

    def put(self, channel_id: ChannelId, state: bytes) -> None:
        if channel_id not in self._waiting and len(self._waiting) >= MAX_WAITING:
            self.counts.dropped += 1
            return
        self._waiting[channel_id] = _Submission(state)
        self._woken.set()

    async def run(self) -> None:
        while True:
            await self._woken.wait()
            self._woken = trio.Event()
            try:
                await self._round()
            except (OSError, http.client.HTTPException) as exc:
                self.counts.failures += 1
                if not self._backoff.failures:
                    _log.warning("watchtower %s: %s", self._url.netloc, exc)
                self._backoff.failures += 1
            else:
                self._backoff.reset()
            if self._waiting:
                self._woken.set()
            await trio.sleep(self._backoff.delay_s(self._backoff.failures))

    async def _round(self) -> None:
        """Submit the due states; on error, requeue those that were not superseded."""
        now_s = trio.current_time()
        due = {
            channel_id: submission
            for channel_id, submission in self._waiting.items()
            if submission.not_before_s <= now_s
        }
        for channel_id in due:
            del self._waiting[channel_id]
        connection = _connection(self._url)
        try:
            while due:
                channel_id = next(iter(due))
                status, reason = await trio.to_thread.run_sync(
                    _post,
                    connection,
                    due[channel_id].state,
                    abandon_on_cancel=True,  # type: ignore[call-arg]  # trio-typing stubs are older
                )
                self._handle_response(channel_id, due.pop(channel_id), status, reason)
        finally:
            for channel_id, submission in due.items():
                self._waiting.setdefault(channel_id, submission)
            connection.close()

    def _handle_response(
        self, channel_id: ChannelId, submission: _Submission, status: int, reason: str
    ) -> None:
        if status == HTTPStatus.OK:
            self.counts.submitted += 1
            return
        self.counts.refused[reason] += 1
        if status not in _RETRIED:
            _log.info("watchtower %s: %s: %s", self._url.netloc, channel_id, reason)
            return
        submission.attempts += 1
        if submission.attempts >= MAX_ATTEMPTS:
            self.counts.dropped += 1
            _log.warning(
                "watchtower %s repeatedly rejected %s: %s",
                self._url.netloc,
                channel_id,
                reason,
            )
            return
        backoff_s = self._backoff.delay_s(submission.attempts)
        submission.not_before_s = trio.current_time() + backoff_s
        self._waiting.setdefault(channel_id, submission)


def _connection(url: SplitResult) -> http.client.HTTPConnection:
    kind = (
        http.client.HTTPSConnection
        if url.scheme == "https"
        else http.client.HTTPConnection
    )
    return kind(url.hostname or "", url.port, timeout=TIMEOUT_S)


def _post(connection: http.client.HTTPConnection, state: bytes) -> tuple[int, str]:
    """Submit one state, and return the HTTP status and any rejection reason."""
    connection.request("POST", STATES_PATH, state, {"Content-Type": STATE_TYPE})
    response = connection.getresponse()
    body = response.read(MAX_RESPONSE_BYTES)
    if len(body) == MAX_RESPONSE_BYTES:
        connection.close()
    if response.status == HTTPStatus.OK:
        return response.status, ""
    return response.status, _reason(body)


def _reason(body: bytes) -> str:
    try:
        match json.loads(body):
            case {"error": {"code": str(code)}}:
                return Rejection(code).value
    except (ValueError, RecursionError):
        pass
    return "other"
