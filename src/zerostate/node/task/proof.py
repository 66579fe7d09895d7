"""Task evidence: receipt verification, archiving and witnessing."""

import logging
from collections.abc import Mapping
from typing import Final, final

from cachetools import FIFOCache

from zerostate.clock import Clock
from zerostate.errors import (
    EvidenceError,
    GuildNotFoundError,
    NotAMemberError,
    SignatureError,
    ZeroStateError,
)
from zerostate.evidence.identity import Identity
from zerostate.evidence.receipt import OUTCOME_OK, Receipt, open_receipt, receipt_sha256
from zerostate.evidence.witness import ReceiptWitness, open_witness, seal_witness
from zerostate.execution.captured_output import CapturedOutput
from zerostate.execution.frames import MAX_STDERR_BYTES
from zerostate.execution.manifest import Manifest
from zerostate.execution.receipt_check import check_receipt as check_against_manifest
from zerostate.execution.signed_manifest import open_manifest
from zerostate.guild import GuildService, Membership
from zerostate.ids import GuildId, PeerId, TaskId
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.archive import (
    MANIFEST_NAME,
    OUTPUT_NAME,
    RECEIPT_NAME,
    SPOT_CHECK_NAME,
    TaskArchive,
)
from zerostate.node.storage.pending_tasks import ExpectedTask
from zerostate.node.task.payment import Debts
from zerostate.node.task.report import AmountDue, TaskReport, failure_of, known_code
from zerostate.node.task.transfer import parse
from zerostate.node.tracing import (
    record_failure_output,
    record_price,
    record_received_receipt,
)
from zerostate.p2p import Message, PeerNode
from zerostate.telemetry import TraceCarrier

_NO_FILES: Final[Mapping[str, bytes]] = {}

WITNESSES: Final = "witness"
"""Capability of a peer that countersigns receipt hashes."""

MAX_SEEN: Final = 10_000
"""Number of receipts that a witness remembers (about 3 MB); the oldest is evicted first."""

MAX_WITNESS_ATTEMPTS: Final = 2
"""Maximum number of witnesses tried, in sequence, per receipt."""

WITNESS_TIMEOUT_S: Final = 2.0
"""Timeout per witness. Signing takes under a millisecond, and the wait delays the task."""

_logger: Final = logging.getLogger("zerostate.node")


@final
class TaskProofs:
    """Verifies and archives the results of a requester's tasks."""

    def __init__(self, archive: TaskArchive, debts: Debts) -> None:
        self._archive: Final = archive
        self._debts: Final = debts

    async def take(
        self,
        result: pb.TaskResult,
        expected: ExpectedTask,
        report: TaskReport,
        *,
        within: TraceCarrier,
        again: Mapping[str, bytes] = _NO_FILES,
    ) -> None:
        """Verify a result, and archive it atomically together with its debt.

        An invalid receipt is also archived, as evidence, but creates no debt.

        Args:
            result: The result as received.
            expected: The values that the receipt must match.
            report: Updated with the findings, even if the task failed.
            within: Trace context for the payment.
            again: Files needed to replay the task; see `TaskArchive.save`.

        Raises:
            EvidenceError: The receipt does not match the task.
            SignatureError: The executor reported success without a receipt.
            ZeroStateError: The task failed with this error on the executor.
        """
        if result.receipt:
            record_received_receipt(result.receipt)
        if result.outcome != OUTCOME_OK:
            record_failure_output(result.stderr)
        try:
            verify_result(result, expected, report)
        finally:
            await self._archive_result(result, expected, report, within, again)

    async def _archive_result(
        self,
        result: pb.TaskResult,
        expected: ExpectedTask,
        report: TaskReport,
        within: TraceCarrier,
        again: Mapping[str, bytes],
    ) -> None:
        if not result.receipt:
            return
        files = {
            RECEIPT_NAME: result.receipt,
            MANIFEST_NAME: expected.manifest,
            OUTPUT_NAME: result.output,
            **report.printed.files(),
        }
        if report.spot_check is not None:
            files[SPOT_CHECK_NAME] = report.spot_check.encode()
        if report.owed is not None:
            files |= self._debts.file_for(report.owed, within)
        report.kept_in = await self._archive.save(report.task_id, files, again)


def verify_result(
    result: pb.TaskResult, expected: ExpectedTask, report: TaskReport
) -> None:
    """Verify the receipt, and raise the executor's error if any; see `TaskProofs.take`."""
    # An executor must not be able to claim a local outcome, such as ``cancelled``.
    is_ok = result.outcome == OUTCOME_OK
    report.outcome = OUTCOME_OK if is_ok else known_code(result.outcome)
    manifest = manifest_of(expected)
    report.program = manifest.name
    report.printed = captured_output_of(result, manifest)
    report.has_files = manifest.files
    if result.receipt:
        report.receipt = check_receipt(
            result.receipt, expected, outcome=result.outcome, output=result.output
        )
        report.receipt_verified = True
        report.owed = AmountDue.by(result.receipt, manifest.price, report.receipt)
        record_price(manifest.price, report.receipt)
    if not is_ok:
        raise failure_of(result)
    if not report.receipt_verified:
        raise SignatureError("the executor sent a result without a receipt")
    report.output = result.output


def captured_output_of(result: pb.TaskResult, manifest: Manifest) -> CapturedOutput:
    """Return the stderr and stdout that the executor reported, truncated to their limits."""
    has_failed = result.outcome != OUTCOME_OK
    return CapturedOutput(
        stderr=result.stderr[-MAX_STDERR_BYTES:],
        stdout=result.stdout[: manifest.limits.output_bytes] if has_failed else b"",
    )


def manifest_of(expected: ExpectedTask) -> Manifest:
    """Verify and return the manifest that was sent to the executor."""
    return open_manifest(expected.manifest, requester=expected.requester)


def check_receipt(
    data: bytes, expected: ExpectedTask, *, outcome: str, output: bytes
) -> Receipt:
    """Verify the sealed receipt `data` against the task and the received result.

    The returned receipt is signed by the executor, and matches the task, trace, guild,
    input, `outcome` and `output`.

    Raises:
        EvidenceError: The receipt does not match. Lists all mismatches.
        EnvelopeError: The envelope is malformed or its signature is invalid.
    """
    check = check_against_manifest(data, manifest=expected.manifest, output=output)
    receipt = check.receipt
    pairs: dict[str, tuple[object, object]] = {
        "executor": (receipt.executor, expected.executor),
        "requester": (receipt.requester, expected.requester),
        "task_id": (receipt.task_id, expected.task_id),
        "trace_id": (receipt.trace_id, expected.trace_id),
        "guild_id": (receipt.guild_id, expected.guild_id),
        "input_sha256": (receipt.input_sha256, expected.input_sha256),
        "outcome": (receipt.outcome, outcome),
    }
    if None not in (receipt.input_bytes, expected.input_bytes):
        pairs["input_bytes"] = (receipt.input_bytes, expected.input_bytes)
    problems = [
        f"{name}: expected {known!r}, got {claimed!r}"
        for name, (claimed, known) in pairs.items()
        if claimed != known
    ]
    problems += check.problems
    if problems:
        raise EvidenceError(
            "the receipt does not prove this task: " + "; ".join(problems)
        )
    return receipt


@final
class Witness:
    """Countersigns receipt hashes for members of this peer's guilds.

    It signs at most one receipt per executor and task.
    """

    def __init__(
        self,
        peers: PeerNode,
        guilds: GuildService,
        identity: Identity,
        clock: Clock,
        *,
        max_seen: int = MAX_SEEN,
    ) -> None:
        self._guilds = guilds
        self._identity = identity
        self._clock = clock
        self._seen = FIFOCache[tuple[PeerId, TaskId], str](max_seen)
        peers.handle("receipt_witness", self._on_receipt)

    async def _on_receipt(self, message: Message) -> bytes:
        sealed = parse(pb.ReceiptShown, message.body).receipt
        receipt = open_receipt(sealed)
        self._check_guild(receipt.guild_id, message.author)
        if message.author != receipt.requester:
            raise EvidenceError(
                f"only the requester {receipt.requester} may present this receipt"
            )
        known = self._seen.setdefault(
            (receipt.executor, receipt.task_id), receipt_sha256(sealed)
        )
        if known != receipt_sha256(sealed):
            raise EvidenceError(
                f"{receipt.executor} has already signed a different receipt for "
                f"{receipt.task_id}: {known}"
            )
        statement = seal_witness(
            self._identity, sealed, seen_unix_ns=self._clock.wall_ns(), opened=receipt
        )
        return pb.ReceiptSeen(statement=statement).SerializeToString()

    def _check_guild(self, guild_id: GuildId, author: PeerId) -> None:
        try:
            view = self._guilds.show(guild_id)
        except GuildNotFoundError as exc:
            raise NotAMemberError(f"the witness is not a member of {guild_id}") from exc
        if all(member.peer_id != author for member in view.members):
            raise NotAMemberError(f"{author} is not a member of {guild_id}")


async def request_witness(
    peers: PeerNode, guild: Membership, receipt: bytes, opened: Receipt
) -> tuple[bytes, ReceiptWitness] | None:
    """Obtain a statement about the sealed `receipt` from a witness in `guild`.

    Tries up to `MAX_WITNESS_ATTEMPTS` witnesses, for `WITNESS_TIMEOUT_S` each, and logs failures.
    Returns None if none signs.
    """
    parties = {opened.executor, opened.requester}
    body = pb.ReceiptShown(receipt=receipt).SerializeToString()
    witnesses = [
        m.peer_id for m in guild.offering(WITNESSES) if m.peer_id not in parties
    ]
    for witness in witnesses[:MAX_WITNESS_ATTEMPTS]:
        try:
            return await _request_statement(peers, witness, body, receipt, opened)
        except ZeroStateError as exc:
            _logger.warning("witness %s failed: %s", witness, exc)
    return None


async def _request_statement(
    peers: PeerNode, witness: PeerId, body: bytes, receipt: bytes, opened: Receipt
) -> tuple[bytes, ReceiptWitness]:
    reply = await peers.request(
        witness, "receipt_witness", body, timeout_s=WITNESS_TIMEOUT_S
    )
    statement = parse(pb.ReceiptSeen, reply).statement
    parsed = open_witness(statement, receipt=receipt, opened=opened)
    if parsed.witness != witness:
        raise EvidenceError(
            f"{witness} responded with a statement signed by {parsed.witness}"
        )
    return statement, parsed
