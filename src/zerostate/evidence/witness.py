"""Witness statements: third-party attestations of a receipt.

A witness signs the receipt's hash and the time at which it saw the receipt. An executor
that backdates a receipt, or signs a second one for the same task, contradicts that
statement.
"""

from dataclasses import dataclass
from typing import Final

from google.protobuf.message import DecodeError

from zerostate.errors import EvidenceError
from zerostate.evidence import receipt_pb2 as pb
from zerostate.evidence.envelope import seal, unseal
from zerostate.evidence.identity import Identity, parse_peer_id
from zerostate.evidence.receipt import MAX_UINT, Receipt, open_receipt, receipt_sha256
from zerostate.ids import PeerId, TaskId, parse_task_id

DOMAIN: Final = "zerostate-receipt-witness"
"""Signing domain, which prevents reuse of a witness's signature in other protocols."""

PAYLOAD_TYPE: Final = b"/zerostate/receipt-witness/1"
"""Versioned payload type of a statement's envelope."""

MAX_STATEMENT_BYTES: Final = 512
"""Maximum size of a statement; a typical one has about 320 bytes."""

_SHA256_BYTES: Final = 32


@dataclass(frozen=True, slots=True, kw_only=True)
class ReceiptWitness:
    """A verified witness statement."""

    receipt_sha256: str
    """Hex SHA-256 of the sealed receipt."""

    task_id: TaskId
    executor: PeerId
    """The signer of the receipt."""

    seen_unix_ns: int
    """When the witness saw the receipt, on its own clock."""

    witness: PeerId
    """The signer of this statement."""


def seal_witness(
    identity: Identity,
    receipt: bytes,
    *,
    seen_unix_ns: int,
    opened: Receipt | None = None,
) -> bytes:
    """Sign a deterministic statement that `identity` has seen the sealed `receipt`.

    Pass the already verified receipt as `opened` to avoid verifying it again.

    Raises:
        EvidenceError: The receipt is malformed, or `identity` is a party to the task.
        EnvelopeError: `receipt` is not a validly signed receipt.
    """
    opened = opened or open_receipt(receipt)
    _check_third_party(identity.peer_id, opened.executor, opened.requester)
    payload = pb.ReceiptWitness(
        receipt_sha256=bytes.fromhex(receipt_sha256(receipt)),
        task_id=opened.task_id,
        executor=opened.executor,
        seen_unix_ns=seen_unix_ns,
    ).SerializeToString(deterministic=True)
    return seal(identity, domain=DOMAIN, payload_type=PAYLOAD_TYPE, payload=payload)


def open_witness(
    data: bytes, *, receipt: bytes, opened: Receipt | None = None
) -> ReceiptWitness:
    """Verify that `data` is a witness statement about the sealed `receipt`.

    This proves that the witness signed the statement, not that its clock was correct.
    For `opened`, see `seal_witness`.

    Raises:
        EnvelopeError: Either envelope is malformed or has an invalid signature.
        EvidenceError: The statement is malformed, refers to another receipt, or was
            signed by a party to the task.
    """
    if len(data) > MAX_STATEMENT_BYTES:
        raise EvidenceError(
            f"witness statement size {len(data)} exceeds the limit of "
            f"{MAX_STATEMENT_BYTES} bytes"
        )
    envelope = unseal(data, domain=DOMAIN, payload_type=PAYLOAD_TYPE)
    try:
        message = pb.ReceiptWitness.FromString(envelope.payload)
        statement = _from_message(message, envelope.author)
    except (DecodeError, ValueError) as exc:
        raise EvidenceError(f"invalid witness statement: {exc}") from exc
    opened = opened or open_receipt(receipt)
    _check_third_party(statement.witness, opened.executor, opened.requester)
    seen = (statement.receipt_sha256, statement.task_id, statement.executor)
    if seen != (receipt_sha256(receipt), opened.task_id, opened.executor):
        raise EvidenceError(
            f"the witness saw a different receipt: {statement.receipt_sha256} of"
            f" {statement.task_id}, signed by {statement.executor}"
        )
    return statement


def _from_message(message: pb.ReceiptWitness, witness: PeerId) -> ReceiptWitness:
    if len(message.receipt_sha256) != _SHA256_BYTES:
        raise ValueError("receipt_sha256: expected 32 bytes")
    if message.seen_unix_ns > MAX_UINT:
        raise ValueError("seen_unix_ns: must be between 0 and 2**63 - 1")
    return ReceiptWitness(
        receipt_sha256=message.receipt_sha256.hex(),
        task_id=parse_task_id(message.task_id),
        executor=parse_peer_id(message.executor),
        seen_unix_ns=message.seen_unix_ns,
        witness=witness,
    )


def _check_third_party(witness: PeerId, executor: PeerId, requester: PeerId) -> None:
    if witness in {executor, requester}:
        raise EvidenceError(f"{witness} is a party to the task and cannot witness it")
