"""Submits states to watchtowers, without delaying payments.

Only the newest state of a channel matters, so it replaces one that is still waiting.
Each watchtower gets new states every `ROUND_S` seconds at most. If the peer dies in
between, the state before protects it.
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

from zerostate.ids import ChannelId
from zerostate.payment.watchtower.intake import STATE_TYPE, STATES_PATH, Refusal

ROUND_S: Final = 1.0
"""Shortest time between two submissions to one watchtower, in seconds."""

MAX_WAITING: Final = 10_000
"""Channels with a state that waits for one watchtower, at about 1 KiB each."""

TIMEOUT_S: Final = 5.0
"""Longest wait for a watchtower's answer, in seconds."""

MAX_PAUSE_S: Final = 60.0
"""Longest pause before a state is submitted again, in seconds."""

MAX_ATTEMPTS: Final = 100
"""How often a state is submitted to a watchtower that refuses it: for more than an
hour. A watchtower does not know a channel before it is confirmed."""

MAX_ANSWER_BYTES: Final = 1 << 16
"""Largest part of an answer that is read."""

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
    """How many states one watchtower accepted and refused."""

    submitted: int = 0
    """Accepted states."""

    failures: int = 0
    """Submissions without an answer."""

    dropped: int = 0
    """States given up, because the watchtower is full or `MAX_WAITING` were waiting."""

    refused: Counter[str] = field(default_factory=Counter)
    """Refused submissions by the watchtower's reason; ``other`` if it is not a
    `Refusal`. Includes states that are submitted again later."""


@dataclass(slots=True)
class _Submission:
    state: bytes
    attempts: int = 0
    not_before_s: float = 0.0


@final
class WatchtowerClient:
    """Submits the newest states of this peer's channels to its watchtowers.

    Args:
        urls: The watchtowers; each must have passed
            `zerostate.payment.config.tower_url_problem`.
    """

    def __init__(self, urls: Sequence[str]) -> None:
        self._submitters: Final = tuple(_Submitter(urlsplit(url)) for url in urls)

    @property
    def counts(self) -> tuple[SubmissionCounts, ...]:
        """How many states each watchtower accepted and refused."""
        return tuple(submitter.counts for submitter in self._submitters)

    def submit(self, channel_id: ChannelId, state: bytes) -> None:
        """Submit a co-signed state to every watchtower in the background; never raises.

        Must be called in the event loop of `run`.
        """
        for submitter in self._submitters:
            submitter.put(channel_id, state)

    async def run(self) -> None:
        """Submit states until cancelled; the last one may or may not have arrived."""
        async with trio.open_nursery() as nursery:
            for submitter in self._submitters:
                nursery.start_soon(submitter.run)


@final
class _Submitter:
    """The connection to one watchtower."""

    def __init__(self, url: SplitResult) -> None:
        self.counts: Final = SubmissionCounts()
        self._url = url
        self._waiting: dict[ChannelId, _Submission] = {}
        self._woken = trio.Event()
        self._pause_s = ROUND_S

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
                if self._pause_s == ROUND_S:
                    _log.warning("watchtower %s: %s", self._url.netloc, exc)
                self._pause_s = min(2 * self._pause_s, MAX_PAUSE_S)
            else:
                self._pause_s = ROUND_S
            if self._waiting:
                self._woken.set()
            await trio.sleep(self._pause_s)

    async def _round(self) -> None:
        """Submit what is due; after an error it waits again, unless there is news."""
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
                self._handle_answer(channel_id, due.pop(channel_id), status, reason)
        finally:
            for channel_id, submission in due.items():
                self._waiting.setdefault(channel_id, submission)
            connection.close()

    def _handle_answer(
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
                "watchtower %s refuses %s: %s",
                self._url.netloc,
                channel_id,
                reason,
            )
            return
        pause_s = min(ROUND_S * 2 ** min(submission.attempts, 8), MAX_PAUSE_S)
        submission.not_before_s = trio.current_time() + pause_s
        self._waiting.setdefault(channel_id, submission)


def _connection(url: SplitResult) -> http.client.HTTPConnection:
    kind = (
        http.client.HTTPSConnection
        if url.scheme == "https"
        else http.client.HTTPConnection
    )
    return kind(url.hostname or "", url.port, timeout=TIMEOUT_S)


def _post(connection: http.client.HTTPConnection, state: bytes) -> tuple[int, str]:
    """Submit one state; return the status and the watchtower's reason for a refusal."""
    connection.request("POST", STATES_PATH, state, {"Content-Type": STATE_TYPE})
    response = connection.getresponse()
    body = response.read(MAX_ANSWER_BYTES)
    if len(body) == MAX_ANSWER_BYTES:
        connection.close()
    if response.status == HTTPStatus.OK:
        return response.status, ""
    return response.status, _reason(body)


def _reason(body: bytes) -> str:
    try:
        match json.loads(body):
            case {"error": {"code": str(code)}}:
                return Refusal(code).value
    except (ValueError, RecursionError):
        pass
    return "other"
