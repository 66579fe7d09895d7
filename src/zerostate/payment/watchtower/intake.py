"""The watchtower's loopback HTTP API and state validation.

``POST /v1/states`` takes one co-signed state (``application/octet-stream``) and
responds once it is persisted. ``GET /v1/status`` returns the watchtower's counters.

A state is accepted if both parties signed it and its channel exists on chain, so
submitters need no authentication.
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
    # Every peer imports this module, but only watchtowers need the settings model.
    from zerostate.payment.watchtower.config import WatchtowerConfig

_log: Final = logging.getLogger(__name__)

STATES_PATH: Final = "/v1/states"

STATUS_PATH: Final = "/v1/status"

STATE_TYPE: Final = "application/octet-stream"


class Rejection(StrEnum):
    NOT_PROVEN = "not_proven"
    """Malformed, or not signed by both parties."""

    OTHER_CHAIN = "other_chain"
    """The state is for a different chain or contract."""

    UNKNOWN_CHANNEL = "unknown_channel"
    """The channel does not exist on chain yet."""

    OTHER_PARTIES = "other_parties"
    """The on-chain channel has a different payer or payee."""

    SETTLED = "settled"

    STALE = "stale"
    """The watchtower or the contract already has this nonce or a higher one."""

    FULL = "full"
    """The watchtower's channel limit is reached."""

    OWNER_FULL = "owner_full"
    """The channel limit for one of the parties is reached."""

    UNAVAILABLE = "unavailable"
    """The chain or the store is unavailable; retry later."""


@dataclass(frozen=True, slots=True)
class SubmissionResult:
    rejection: Rejection | None
    detail: str = ""
    channel_id: ChannelId | None = None
    nonce: int = 0


STATUS_OF: Final = {
    Rejection.NOT_PROVEN: HTTPStatus.UNPROCESSABLE_ENTITY,
    Rejection.OTHER_CHAIN: HTTPStatus.UNPROCESSABLE_ENTITY,
    Rejection.OTHER_PARTIES: HTTPStatus.UNPROCESSABLE_ENTITY,
    Rejection.UNKNOWN_CHANNEL: HTTPStatus.NOT_FOUND,
    Rejection.SETTLED: HTTPStatus.GONE,
    Rejection.STALE: HTTPStatus.CONFLICT,
    Rejection.FULL: HTTPStatus.INSUFFICIENT_STORAGE,
    Rejection.OWNER_FULL: HTTPStatus.INSUFFICIENT_STORAGE,
    Rejection.UNAVAILABLE: HTTPStatus.SERVICE_UNAVAILABLE,
}


@final
class Intake:
    """Validator that stores submitted states.

    Args:
        on_accepted: Called with each channel that has a newer state; must not block.

    Attributes:
        accepted: Number of newer states accepted.
        rejected: Number of rejected states, by reason.
    """

    def __init__(
        self,
        chain: Chain,
        store: TowerStore,
        config: "WatchtowerConfig",
        on_accepted: Callable[[ChannelId], None],
    ) -> None:
        self.accepted = 0
        self.rejected: Final[Counter[Rejection]] = Counter()
        self._chain = chain
        self._store = store
        self._config = config
        self._on_accepted = on_accepted
        self._locks = KeyedLocks()

    async def accept(self, data: bytes) -> SubmissionResult:
        """Durably store the state in `data` if it is valid and newer.

        Resubmitting the latest state succeeds without effect. Invalid data and chain or
        store failures are returned as rejections, not raised.
        """
        result = await self._validate_and_store(data)
        if result.rejection is not None:
            self.rejected[result.rejection] += 1
            _log.info("rejected a state: %s: %s", result.rejection, result.detail)
        return result

    async def _validate_and_store(self, data: bytes) -> SubmissionResult:
        if len(data) > MAX_STATE_BYTES:
            return SubmissionResult(
                Rejection.NOT_PROVEN,
                f"state size {len(data)} exceeds the limit of {MAX_STATE_BYTES} bytes",
            )
        try:
            evidence = verify_cosigned(data)
        except EvidenceError as exc:
            return SubmissionResult(Rejection.NOT_PROVEN, str(exc))
        terms = evidence.terms
        expected = self._chain.chain_id, self._chain.contract
        if (terms.chain_id, terms.contract) != expected:
            return SubmissionResult(
                Rejection.OTHER_CHAIN,
                f"wrong chain or contract: this watchtower watches {expected[1]} "
                f"on chain {expected[0]}",
            )
        try:
            async with self._locks.hold(evidence.channel_id):
                return await self._store_if_newer(evidence, data)
        except (ChainError, StoreError, PaymentError) as exc:
            # PaymentError: too many submissions wait for this channel.
            return SubmissionResult(Rejection.UNAVAILABLE, str(exc))

    async def _store_if_newer(
        self, evidence: ChannelStateEvidence, data: bytes
    ) -> SubmissionResult:
        channel_id, nonce = evidence.channel_id, evidence.update.nonce
        known = await self._store.get(channel_id)
        if known is None:
            rejection = _check_on_chain(
                evidence, await self._chain.channel(channel_id, depth=NEWEST)
            )
            if rejection is not None:
                return rejection
        elif known.nonce >= nonce:
            if known.state == data:
                return SubmissionResult(None, channel_id=channel_id, nonce=nonce)
            return SubmissionResult(
                Rejection.STALE, f"state {known.nonce} is already known"
            )
        admission = await self._store.upsert(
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
        self.accepted += 1
        self._on_accepted(channel_id)
        return SubmissionResult(None, channel_id=channel_id, nonce=nonce)

    def _over_limit(self, admission: Admission) -> SubmissionResult:
        if admission is Admission.FULL:
            return SubmissionResult(
                Rejection.FULL,
                f"limit of {self._config.max_channels} watched channels reached",
            )
        limit = self._config.max_channels_per_owner
        return SubmissionResult(
            Rejection.OWNER_FULL, f"limit of {limit} watched channels per party reached"
        )


@final
class TowerServer(LoopbackServer):
    """Threaded HTTP server for an `Intake`, which runs in the creating event loop.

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

    def accept(self, data: bytes) -> SubmissionResult:
        """Submit a state to the intake. Must be called from a server thread."""
        try:
            return trio.from_thread.run(
                self._intake.accept, data, trio_token=self._loop
            )
        except (trio.RunFinishedError, trio.Cancelled):
            return SubmissionResult(Rejection.UNAVAILABLE, "the watchtower is stopping")

    def status(self) -> dict[str, object]:
        """Return the watchtower's status. Must be called from a server thread."""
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
        rejection = self.refusal()
        if rejection is not None:
            self.reply(rejection, ends=True)
            return
        result = self.server.accept(self.read_body())
        if result.rejection is None:
            self._reply_json(
                HTTPStatus.OK, {"channel_id": result.channel_id, "nonce": result.nonce}
            )
            return
        error = {"code": result.rejection, "message": result.detail}
        self._reply_json(STATUS_OF[result.rejection], {"error": error})

    def do_GET(self) -> None:  # noqa: N802  # the name that http.server looks for
        if not self.has_loopback_host():
            self.reply(HTTPStatus.FORBIDDEN, ends=True)
        elif self.path != STATUS_PATH:
            self.reply(HTTPStatus.NOT_FOUND)
        else:
            self._reply_json(HTTPStatus.OK, self.server.status())

    def _reply_json(self, status: HTTPStatus, body: dict[str, object]) -> None:
        self.reply(status, json.dumps(body).encode())

    @override
    def log_error(self, format: str, *args: object) -> None:
        self.log_message(format, *args)


def _check_on_chain(
    evidence: ChannelStateEvidence, on_chain: OnChainChannel
) -> SubmissionResult | None:
    """Check a state against its on-chain channel; return a rejection or None."""
    if on_chain.status is ChannelStatus.UNKNOWN:
        return SubmissionResult(
            Rejection.UNKNOWN_CHANNEL,
            f"the contract has no channel {evidence.channel_id}",
        )
    if on_chain.status is ChannelStatus.SETTLED:
        return SubmissionResult(Rejection.SETTLED, f"{evidence.channel_id} is settled")
    signers = evidence.terms.payer_address, _payee(evidence)
    if (on_chain.payer, on_chain.payee) != signers:
        return SubmissionResult(
            Rejection.OTHER_PARTIES,
            f"{evidence.channel_id} has different parties on the chain",
        )
    if on_chain.nonce >= evidence.update.nonce:
        return SubmissionResult(
            Rejection.STALE, f"the contract already has state {on_chain.nonce}"
        )
    return None


def _payee(evidence: ChannelStateEvidence) -> EthAddress:
    address = evidence.terms.payee_address
    if address is None:
        raise ValueError("verified state has no payee address")
    return address
