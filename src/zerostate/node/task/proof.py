"""What proves a task: its receipt, checked against what came with it, and witnesses of that."""

import logging
from collections import OrderedDict
from collections.abc import Mapping
from typing import Final, final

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
from zerostate.execution.captured_output import Printed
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
    TaskArchive,
)
from zerostate.node.storage.pending_tasks import ExpectedTask
from zerostate.node.task.payment import Debts
from zerostate.node.task.report import Owed, TaskReport, failure_of
from zerostate.node.task.transfer import parse
from zerostate.p2p import Message, PeerNode
from zerostate.telemetry import TraceCarrier

_NOTHING: Final[Mapping[str, bytes]] = {}

WITNESSES: Final = "witness"
"""Capability of a peer that signs the hashes of receipts that it is shown."""

MAX_SEEN: Final = 10_000
"""Receipts that a witness remembers, some 3 MB; the oldest is forgotten first."""

MAX_ASKED: Final = 2
"""Witnesses that are asked about one receipt, one after the other."""

WITNESS_TIMEOUT_S: Final = 2.0
"""Longest wait for one of them, in seconds: a signature takes under a millisecond, and
the task is not over before."""

_logger: Final = logging.getLogger("zerostate.node")


@final
class TaskProofs:
    """Takes the results of one requester's tasks. Made once for a node."""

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
        again: Mapping[str, bytes] = _NOTHING,
    ) -> None:
        """Judge a result and keep what came, and that it is to be paid, in one step.

        A receipt that is wrong is kept too, since it proves that; it is no debt.

        Args:
            result: As it came.
            expected: What it has to prove.
            report: Receives what is found, also if the task failed.
            within: The trace that the payment belongs to.
            again: What the task can be run again from; see `TaskArchive.keep`.

        Raises:
            EvidenceError: The receipt does not prove the task.
            SignatureError: There is none, though the task is said to have gone well.
            ZeroStateError: The task failed; the error is the executor's.
        """
        try:
            judge(result, expected, report)
        finally:
            await self._keep(result, expected, report, within, again)

    async def _keep(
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
        if report.owed is not None:
            files |= self._debts.file_for(report.owed, within)
        report.kept_in = await self._archive.keep(report.task_id, files, again)


def judge(result: pb.TaskResult, expected: ExpectedTask, report: TaskReport) -> None:
    """Verify the receipt, then let a failed task fail here too; see `TaskProofs.take`."""
    report.outcome = result.outcome
    manifest = manifest_of(expected)
    report.program = manifest.name
    report.printed = printed_in(result, manifest)
    report.has_files = manifest.files
    if result.receipt:
        report.receipt = check_receipt(
            result.receipt, expected, outcome=result.outcome, output=result.output
        )
        report.receipt_verified = True
        report.owed = Owed.by(result.receipt, manifest.price, report.receipt)
    if result.outcome != "ok":
        raise failure_of(result)
    if not report.receipt_verified:
        raise SignatureError("the executor sent a result without a receipt")
    report.output = result.output


def printed_in(result: pb.TaskResult, manifest: Manifest) -> Printed:
    """Return what an executor says was printed, cut to what can have been."""
    has_failed = result.outcome != OUTCOME_OK
    return Printed(
        stderr=result.stderr[-MAX_STDERR_BYTES:],
        stdout=result.stdout[: manifest.limits.output_bytes] if has_failed else b"",
    )


def manifest_of(expected: ExpectedTask) -> Manifest:
    """Return the manifest that an executor was sent."""
    return open_manifest(expected.manifest, requester=expected.requester)


def check_receipt(
    data: bytes, expected: ExpectedTask, *, outcome: str, output: bytes
) -> Receipt:
    """Verify `data` on its signed bytes against everything that the requester knows.

    Args:
        data: The sealed receipt as received.
        expected: The task.
        outcome: What the executor said beside the receipt.
        output: The output as received.

    Returns:
        The receipt, signed by the executor and bound to task, trace, guild and bytes.

    Raises:
        EvidenceError: With every difference.
        EnvelopeError: Not a signed envelope, or a wrong signature.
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
        f"{name}: {claimed!r}, not {known!r}"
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
    """Signs the hashes of receipts that members of this peer's guilds show to it.

    Of one executor's receipts for one task it signs one only.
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
        self._max_seen = max_seen
        self._seen: OrderedDict[tuple[PeerId, TaskId], str] = OrderedDict()
        peers.handle("receipt_witness", self._on_receipt)

    async def _on_receipt(self, message: Message) -> bytes:
        sealed = parse(pb.ReceiptShown, message.body).receipt
        receipt = open_receipt(sealed)
        self._check_guild(receipt.guild_id, message.author)
        if message.author != receipt.requester:
            raise EvidenceError(f"the receipt is {receipt.requester}'s to show")
        known = self._seen.setdefault(
            (receipt.executor, receipt.task_id), receipt_sha256(sealed)
        )
        if known != receipt_sha256(sealed):
            raise EvidenceError(
                f"{receipt.executor} has signed another receipt of {receipt.task_id}:"
                f" {known}"
            )
        if len(self._seen) > self._max_seen:
            self._seen.popitem(last=False)
        statement = seal_witness(
            self._identity, sealed, seen_unix_ns=self._clock.wall_ns(), opened=receipt
        )
        return pb.ReceiptSeen(statement=statement).SerializeToString()

    def _check_guild(self, guild_id: GuildId, author: PeerId) -> None:
        try:
            view = self._guilds.show(guild_id)
        except GuildNotFoundError as exc:
            raise NotAMemberError(f"no member of {guild_id}") from exc
        if all(member.peer_id != author for member in view.members):
            raise NotAMemberError(f"{author} is no member of {guild_id}")


async def ask_witnesses(
    peers: PeerNode, guild: Membership, receipt: bytes, said: Receipt
) -> tuple[bytes, ReceiptWitness] | None:
    """Return what a witness in `guild` signs about the sealed `receipt`, which says `said`.

    A witness that does not answer as it must is logged, and the next one asked: up to
    `MAX_ASKED`, each for `WITNESS_TIMEOUT_S`. None: there is none that signs.
    """
    parties = {said.executor, said.requester}
    body = pb.ReceiptShown(receipt=receipt).SerializeToString()
    able = [m.peer_id for m in guild.offering(WITNESSES) if m.peer_id not in parties]
    for witness in able[:MAX_ASKED]:
        try:
            return await _ask(peers, witness, body, receipt, said)
        except ZeroStateError as exc:
            _logger.warning("%s does not witness: %s", witness, exc)
    return None


async def _ask(
    peers: PeerNode, witness: PeerId, body: bytes, receipt: bytes, said: Receipt
) -> tuple[bytes, ReceiptWitness]:
    reply = await peers.request(
        witness, "receipt_witness", body, timeout_s=WITNESS_TIMEOUT_S
    )
    statement = parse(pb.ReceiptSeen, reply).statement
    found = open_witness(statement, receipt=receipt, opened=said)
    if found.witness != witness:
        raise EvidenceError(f"{witness} answers with a statement of {found.witness}")
    return statement, found
