"""Receives states over HTTP on loopback, and accepts or refuses them.

``POST /v1/states`` takes one co-signed state as its body
(``application/octet-stream``), and answers when it is on disk. ``GET /v1/status``
reports what the watchtower has done.

A state is accepted if both parties signed it and the contract knows the channel. So it
does not matter who submits it, and there are no accounts.
"""

import json
import logging
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum
from http import HTTPStatus
from typing import TYPE_CHECKING, ClassVar, Final, final

import trio
from typing_extensions import override

from zerostate._base.loopback_http import LoopbackHandler, LoopbackServer
from zerostate.errors import ChainError, EvidenceError, PaymentError, StoreError
from zerostate.evidence.channel import (
    MAX_STATE_BYTES,
    ChannelStateEvidence,
    verify_cosigned,
)
from zerostate.evidence.ethereum import EthAddress
from zerostate.ids import ChannelId
from zerostate.payment.chain import Chain, ChannelStatus, OnChainChannel
from zerostate.payment.chain.model import NEWEST
from zerostate.payment.queues import KeyedLocks
from zerostate.payment.watchtower.store import (
    Admission,
    Phase,
    TowerStore,
    WatchedChannel,
)

if TYPE_CHECKING:
    # Every peer imports this to submit its states, and needs no watchtower settings.
    from zerostate.payment.watchtower.config import WatchtowerConfig

_log: Final = logging.getLogger(__name__)

STATES_PATH: Final = "/v1/states"
"""Path for submitting states."""

STATUS_PATH: Final = "/v1/status"
"""Path of the watchtower's status."""

STATE_TYPE: Final = "application/octet-stream"
"""Content type of a state."""


class Refusal(StrEnum):
    """Why a state was refused."""

    NOT_PROVEN = "not_proven"
    """Malformed, or not signed by both parties."""

    OTHER_CHAIN = "other_chain"
    """For another chain or contract than the watchtower's."""

    UNKNOWN_CHANNEL = "unknown_channel"
    """The contract does not know the channel yet."""

    OTHER_PARTIES = "other_parties"
    """The contract has the channel with another payer or payee."""

    SETTLED = "settled"
    """The channel is settled."""

    STALE = "stale"
    """The watchtower or the contract knows this state or a newer one."""

    FULL = "full"
    """The watchtower has reached its limit of channels."""

    OWNER_FULL = "owner_full"
    """It has reached its limit of channels for one of the parties."""

    UNAVAILABLE = "unavailable"
    """The chain or the disk does not answer; try again later."""


@dataclass(frozen=True, slots=True)
class Answer:
    """The answer to a submitted state."""

    refusal: Refusal | None
    detail: str = ""
    channel_id: ChannelId | None = None
    nonce: int = 0


STATUS_OF: Final = {
    Refusal.NOT_PROVEN: HTTPStatus.UNPROCESSABLE_ENTITY,
    Refusal.OTHER_CHAIN: HTTPStatus.UNPROCESSABLE_ENTITY,
    Refusal.OTHER_PARTIES: HTTPStatus.UNPROCESSABLE_ENTITY,
    Refusal.UNKNOWN_CHANNEL: HTTPStatus.NOT_FOUND,
    Refusal.SETTLED: HTTPStatus.GONE,
    Refusal.STALE: HTTPStatus.CONFLICT,
    Refusal.FULL: HTTPStatus.INSUFFICIENT_STORAGE,
    Refusal.OWNER_FULL: HTTPStatus.INSUFFICIENT_STORAGE,
    Refusal.UNAVAILABLE: HTTPStatus.SERVICE_UNAVAILABLE,
}
"""HTTP status of each refusal."""


@final
class Intake:
    """Accepts states.

    Args:
        chain: Must know the channels.
        store: Stores the states.
        config: The limits.
        on_kept: Called with each channel that has a newer state; must not block.

    Attributes:
        kept: Number of newer states accepted.
        refused: Number of states refused, by reason.
    """

    def __init__(
        self,
        chain: Chain,
        store: TowerStore,
        config: "WatchtowerConfig",
        on_kept: Callable[[ChannelId], None],
    ) -> None:
        self.kept = 0
        self.refused: Final[Counter[Refusal]] = Counter()
        self._chain = chain
        self._store = store
        self._config = config
        self._on_kept = on_kept
        self._locks = KeyedLocks()

    async def accept(self, data: bytes) -> Answer:
        """Save the state in `data` if it is proven and newer; then it is on disk.

        Repeating the newest state is accepted and changes nothing. Invalid data, and a
        chain or disk that does not answer, lead to a refusal, not an error.
        """
        answer = await self._judge(data)
        if answer.refusal is not None:
            self.refused[answer.refusal] += 1
            _log.info("refused a state: %s: %s", answer.refusal, answer.detail)
        return answer

    async def _judge(self, data: bytes) -> Answer:
        if len(data) > MAX_STATE_BYTES:
            return Answer(
                Refusal.NOT_PROVEN, f"{len(data)} bytes; the limit is {MAX_STATE_BYTES}"
            )
        try:
            evidence = verify_cosigned(data)
        except EvidenceError as exc:
            return Answer(Refusal.NOT_PROVEN, str(exc))
        terms = evidence.terms
        ours = self._chain.chain_id, self._chain.contract
        if (terms.chain_id, terms.contract) != ours:
            return Answer(
                Refusal.OTHER_CHAIN, f"this tower watches {ours[1]} on chain {ours[0]}"
            )
        try:
            async with self._locks.hold(evidence.channel_id):
                return await self._keep(evidence, data)
        except (ChainError, StoreError, PaymentError) as exc:
            # PaymentError: too many submissions wait for this channel.
            return Answer(Refusal.UNAVAILABLE, str(exc))

    async def _keep(self, evidence: ChannelStateEvidence, data: bytes) -> Answer:
        channel_id, nonce = evidence.channel_id, evidence.update.nonce
        known = await self._store.get(channel_id)
        if known is None:
            refusal = _of_chain(
                evidence, await self._chain.channel(channel_id, depth=NEWEST)
            )
            if refusal is not None:
                return refusal
        elif known.nonce >= nonce:
            if known.state == data:
                return Answer(None, channel_id=channel_id, nonce=nonce)
            return Answer(Refusal.STALE, f"state {known.nonce} is known already")
        admission = await self._store.keep(
            WatchedChannel(
                channel_id,
                evidence.terms.payer_address,
                _payee(evidence),
                nonce,
                data,
                Phase.OPEN,
            ),
            max_channels=self._config.max_channels,
            max_per_owner=self._config.max_channels_per_owner,
        )
        if admission is not Admission.ADMITTED:
            return self._over_limit(admission)
        self.kept += 1
        self._on_kept(channel_id)
        return Answer(None, channel_id=channel_id, nonce=nonce)

    def _over_limit(self, admission: Admission) -> Answer:
        if admission is Admission.FULL:
            return Answer(
                Refusal.FULL,
                f"{self._config.max_channels} channels are watched already",
            )
        most = self._config.max_channels_per_owner
        return Answer(
            Refusal.OWNER_FULL, f"{most} channels of one party are watched already"
        )


@final
class TowerServer(LoopbackServer):
    """Serves one intake from threads; that runs in the loop that creates this.

    Raises:
        ConfigError: `host` is not a loopback address.
        PortInUseError: Another program listens on `port`.
    """

    def __init__(
        self,
        host: str,
        port: int,
        intake: Intake,
        status: Callable[[], dict[str, object]],
    ) -> None:
        self._intake = intake
        self._status = status
        self._loop = trio.lowlevel.current_trio_token()
        super().__init__(host, port, _Handler)

    def accept(self, data: bytes) -> Answer:
        """Submit a state to the intake, from a thread of this server."""
        try:
            return trio.from_thread.run(
                self._intake.accept, data, trio_token=self._loop
            )
        except (trio.RunFinishedError, trio.Cancelled):
            return Answer(Refusal.UNAVAILABLE, "the watchtower is stopping")

    def status(self) -> dict[str, object]:
        """Return the watchtower's status, from a thread of this server."""
        return trio.from_thread.run_sync(self._status, trio_token=self._loop)


@final
class _Handler(LoopbackHandler):
    body_type: ClassVar[str] = STATE_TYPE
    max_body_bytes: ClassVar[int] = MAX_STATE_BYTES
    server: TowerServer  # type: ignore[mutable-override]  # http.server passes the server that accepted

    def do_POST(self) -> None:  # noqa: N802  # the name that http.server looks for
        if self.path != STATES_PATH:
            self.reply(HTTPStatus.NOT_FOUND, ends=True)
            return
        refusal = self.refusal()
        if refusal is not None:
            self.reply(refusal, ends=True)
            return
        answer = self.server.accept(self.read_body())
        if answer.refusal is None:
            self._reply_json(
                HTTPStatus.OK, {"channel_id": answer.channel_id, "nonce": answer.nonce}
            )
            return
        error = {"code": answer.refusal, "message": answer.detail}
        self._reply_json(STATUS_OF[answer.refusal], {"error": error})

    def do_GET(self) -> None:  # noqa: N802  # the name that http.server looks for
        if not self.names_loopback():
            self.reply(HTTPStatus.FORBIDDEN, ends=True)
        elif self.path != STATUS_PATH:
            self.reply(HTTPStatus.NOT_FOUND)
        else:
            self._reply_json(HTTPStatus.OK, self.server.status())

    def _reply_json(self, status: HTTPStatus, answer: dict[str, object]) -> None:
        self.reply(status, json.dumps(answer).encode())

    @override
    def log_error(self, format: str, *args: object) -> None:
        self.log_message(format, *args)


def _of_chain(
    evidence: ChannelStateEvidence, on_chain: OnChainChannel
) -> Answer | None:
    """Return why a state is worthless, given the contract's channel; None if it is not."""
    if on_chain.status is ChannelStatus.UNKNOWN:
        return Answer(
            Refusal.UNKNOWN_CHANNEL,
            f"the contract has no channel {evidence.channel_id}",
        )
    if on_chain.status is ChannelStatus.SETTLED:
        return Answer(Refusal.SETTLED, f"{evidence.channel_id} is settled")
    signers = evidence.terms.payer_address, _payee(evidence)
    if (on_chain.payer, on_chain.payee) != signers:
        return Answer(
            Refusal.OTHER_PARTIES,
            f"the contract has {evidence.channel_id} with other parties",
        )
    if on_chain.nonce >= evidence.update.nonce:
        return Answer(
            Refusal.STALE, f"the contract knows state {on_chain.nonce} already"
        )
    return None


def _payee(evidence: ChannelStateEvidence) -> EthAddress:
    address = evidence.terms.payee_address
    if address is None:
        raise ValueError("a verified state names the payee's address")
    return address
