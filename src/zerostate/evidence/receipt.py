"""Task receipts, signed by the executor.

Signatures and hashes cover the bytes as received; a receipt is never re-serialised for
comparison.
"""

import hashlib
import re
from dataclasses import dataclass, fields
from typing import Final

from google.protobuf.message import DecodeError

from zerostate.errors import ERROR_CODES, EvidenceError
from zerostate.evidence import receipt_pb2 as pb
from zerostate.evidence.envelope import seal, unseal, unverified_payload
from zerostate.evidence.identity import Identity, parse_peer_id
from zerostate.ids import (
    GuildId,
    PeerId,
    TaskId,
    TraceIdHex,
    parse_guild_id,
    parse_task_id,
)
from zerostate.units import Minor

DOMAIN: Final = "zerostate-receipt"
"""Signing domain, which prevents reuse of a receipt's signature in other protocols."""

PAYLOAD_TYPE: Final = b"/zerostate/receipt/1"
"""Versioned payload type of a receipt's envelope."""

MAX_RECEIPT_BYTES: Final = 4096
"""Maximum size of a sealed receipt, so that it fits in a span event."""

OUTCOME_OK: Final = "ok"
"""Outcome of a task that exited with code 0."""

ENGINE_DEPENDENT_TRAPS: Final = frozenset({"stack_overflow"})
"""Traps that depend on the engine's stack layout.

Interrupts are not included: they enforce the output limit, which is deterministic, and
the deadline, which has its own outcome.
"""

MAX_UINT: Final = 2**63 - 1
"""Maximum integer in a receipt, so that it fits in a signed 64-bit type."""

MAX_ENGINE_VERSION_CHARS: Final = 64
"""Maximum length of an engine version, such as ``wasmtime 51.0.0``."""

_SHA256_HEX: Final = re.compile(r"[0-9a-f]{64}")
_TRACE_ID_HEX: Final = re.compile(r"[0-9a-f]{32}")
_TRAP_NAME: Final = re.compile(r"[a-z][a-z0-9_]{0,63}")
_HEX_FIELDS: Final = (
    "manifest_sha256",
    "module_sha256",
    "input_sha256",
    "output_sha256",
    "engine_config_sha256",
)
_UINT_FIELDS: Final = (
    "fuel_used",
    "memory_peak_bytes",
    "cpu_time_ns",
    "wall_time_ns",
    "started_unix_ns",
    "ended_unix_ns",
    "price",
)
_OPTIONAL_UINT_FIELDS: Final = ("input_bytes", "output_bytes")


@dataclass(frozen=True, slots=True, kw_only=True)
class Receipt:
    """A task's parties, inputs, outcome, resource usage and price.

    Hashes are SHA-256 as 64 lower-case hex digits.

    Raises:
        ValueError: A field is malformed or out of range.
    """

    task_id: TaskId

    trace_id: TraceIdHex

    guild_id: GuildId

    requester: PeerId

    executor: PeerId
    """The peer that ran the task and signs the receipt."""

    manifest_sha256: str
    """Hash of the manifest as received."""

    module_sha256: str

    input_sha256: str

    output_sha256: str
    """Hash of the output, which is empty unless the outcome is ``ok``."""

    outcome: str
    """``ok``, or the code of the error with which the task failed."""

    exit_code: int
    """The module's exit code; 0 if it did not exit by itself."""

    fuel_used: int
    """Billed fuel; the full budget after a trap, when the actual usage is unknown."""

    memory_peak_bytes: int
    """Peak size of linear memory; the limit if the worker died before measurement."""

    cpu_time_ns: int
    """Worker CPU time for this task, including compilation."""

    wall_time_ns: int
    """Time from the start of compilation to the end of the run."""

    started_unix_ns: int
    """Start of compilation, on the executor's clock."""

    ended_unix_ns: int
    """End of measurement, on the executor's clock."""

    engine_version: str
    """Engine name and version. Fuel is comparable only if these match."""

    engine_config_sha256: str
    """Hash of the engine settings and host function version.

    Fuel is comparable only if this matches too.
    """

    price: Minor

    trap: str = ""
    """The engine's name for the trap; empty if there was none."""

    input_bytes: int | None = None
    """Size of the input; None in receipts from older peers."""

    output_bytes: int | None = None
    """Size of the output; None in receipts from older peers."""

    def __post_init__(self) -> None:
        parse_task_id(self.task_id)
        parse_guild_id(self.guild_id)
        parse_peer_id(self.requester)
        parse_peer_id(self.executor)
        if _TRACE_ID_HEX.fullmatch(self.trace_id) is None:
            raise ValueError(
                f"trace_id: expected 32 hex digits, got {self.trace_id[:80]!r}"
            )
        for name in _HEX_FIELDS:
            if _SHA256_HEX.fullmatch(getattr(self, name)) is None:
                raise ValueError(f"{name}: expected 64 lower-case hex digits")
        for name in (*_UINT_FIELDS, *_OPTIONAL_UINT_FIELDS):
            # The optional fields may be None.
            if not 0 <= (getattr(self, name) or 0) <= MAX_UINT:
                raise ValueError(f"{name}: must be between 0 and 2**63 - 1")
        if not -(2**31) <= self.exit_code < 2**31:
            raise ValueError("exit_code: must fit in 32 bits")
        if self.outcome != OUTCOME_OK and self.outcome not in ERROR_CODES:
            raise ValueError(f"outcome: unknown error code {self.outcome[:80]!r}")
        if self.trap and _TRAP_NAME.fullmatch(self.trap) is None:
            raise ValueError(f"trap: invalid trap name {self.trap[:80]!r}")
        if len(self.engine_version) > MAX_ENGINE_VERSION_CHARS:
            raise ValueError(
                f"engine_version: longer than {MAX_ENGINE_VERSION_CHARS} characters"
            )


def seal_receipt(identity: Identity, receipt: Receipt) -> bytes:
    """Return `receipt` in an envelope signed by `identity`, at most 4 KiB.

    Deterministic: the same receipt gives the same bytes.

    Raises:
        EvidenceError: `identity` is not the receipt's executor.
    """
    if receipt.executor != identity.peer_id:
        raise EvidenceError(
            f"{identity.peer_id} cannot sign a receipt for executor {receipt.executor}"
        )
    payload = _to_message(receipt).SerializeToString(deterministic=True)
    return seal(identity, domain=DOMAIN, payload_type=PAYLOAD_TYPE, payload=payload)


def open_receipt(data: bytes) -> Receipt:
    """Verify a receipt's signature and decode it.

    This proves that the executor signed the contents, not that they are true.

    Raises:
        EnvelopeError: `data` is not a receipt envelope, or its signature is invalid.
        EvidenceError: The receipt exceeds 4 KiB or is malformed, or the signer is not
            its executor.
    """
    if len(data) > MAX_RECEIPT_BYTES:
        raise EvidenceError(
            f"receipt size {len(data)} exceeds the limit of {MAX_RECEIPT_BYTES} bytes"
        )
    envelope = unseal(data, domain=DOMAIN, payload_type=PAYLOAD_TYPE)
    receipt = _decode_payload(envelope.payload)
    if receipt.executor != envelope.author:
        raise EvidenceError(
            f"the receipt names executor {receipt.executor}, but {envelope.author} signed it"
        )
    return receipt


def decode_unverified_receipt(data: bytes) -> Receipt:
    """Decode a receipt without verifying its signature, to display a forged one.

    Raises:
        EnvelopeError: The envelope is malformed.
        EvidenceError: The receipt exceeds 4 KiB or is malformed.
    """
    if len(data) > MAX_RECEIPT_BYTES:
        raise EvidenceError(
            f"receipt size {len(data)} exceeds the limit of {MAX_RECEIPT_BYTES} bytes"
        )
    return _decode_payload(unverified_payload(data))


def receipt_sha256(data: bytes) -> str:
    """Return the hex SHA-256 of a sealed receipt, by which payments refer to it."""
    return hashlib.sha256(data).hexdigest()


def _decode_payload(payload: bytes) -> Receipt:
    try:
        return _from_message(pb.Receipt.FromString(payload))
    except (DecodeError, ValueError) as exc:
        raise EvidenceError(f"not a receipt: {exc}") from exc


def _to_message(receipt: Receipt) -> pb.Receipt:
    values = {field.name: getattr(receipt, field.name) for field in fields(receipt)}
    for name in ("trace_id", *_HEX_FIELDS):
        values[name] = bytes.fromhex(values[name])
    return pb.Receipt(**values)


def _from_message(message: pb.Receipt) -> Receipt:
    values = {field.name: getattr(message, field.name) for field in fields(Receipt)}
    for name in ("trace_id", *_HEX_FIELDS):
        values[name] = values[name].hex()
    for name in _OPTIONAL_UINT_FIELDS:
        if not message.HasField(name):
            values[name] = None
    return Receipt(**values)
