"""Encoding, signing and validation of DHT records.

A record is an envelope (`zerostate.evidence.envelope`) signed by its author and stored
under ``/zerostate/peer/<author's peer id>/<name>``. With the author in the key, any
storing peer can reject unauthorised writes locally, and readers need not trust it. The
key is signed too, so that a record cannot be served under another name.

All functions are pure.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from google.protobuf.message import DecodeError

from zerostate.errors import EnvelopeError, MessageTooLargeError, RecordRefusedError
from zerostate.evidence.envelope import seal, unseal
from zerostate.evidence.identity import Identity, parse_peer_id
from zerostate.ids import PeerId
from zerostate.p2p import record_pb2 as pb
from zerostate.units import NS_PER_S

DOMAIN: Final = "zerostate-dht-record"
"""Signing domain, which prevents reuse of a record's signature in other protocols."""

PAYLOAD_TYPE: Final = b"/zerostate/dht-record/1"

NAMESPACE: Final = "zerostate"
"""First key segment; other namespaces are rejected."""

KIND: Final = "peer"

MAX_NAME_CHARS: Final = 48
"""Maximum name length; go-libp2p-kad-dht and py-libp2p limit keys to 128 bytes."""

MAX_VALUE_BYTES: Final = 4096
"""Maximum value size. Records hold metadata, and each is replicated to 20 peers."""

MAX_RECORD_BYTES: Final = MAX_VALUE_BYTES + 512
"""Maximum record size, including the key and signature."""

MAX_TTL_S: Final = 86_400.0
"""Maximum TTL; DHT peers drop records after a day."""

MAX_CLOCK_SKEW_S: Final = 120
"""Maximum time by which an author's clock may be ahead; the same as for messages."""

MAX_SEQUENCE: Final = (1 << 63) - 1
"""Maximum sequence number; a record above it could never be replaced."""

_KEY: Final = re.compile(
    rf"/{NAMESPACE}/{KIND}/([1-9A-HJ-NP-Za-km-z]{{1,64}})"
    rf"/([a-z0-9][a-z0-9._-]{{0,{MAX_NAME_CHARS - 1}}})"
)


@dataclass(frozen=True, slots=True)
class Record:
    """A verified record."""

    author: PeerId
    """The signer, whose peer id is part of the key."""

    name: str
    """Record name, unique per author."""

    sequence: int
    """Version number; the highest one wins."""

    expires_unix_ns: int

    value: bytes


def record_key(author: PeerId, name: str) -> str:
    """Build the DHT key of a record from its author and name.

    Raises:
        ValueError: `author` is not a peer id, or `name` is not 1 to 48 characters of
            ``a-z0-9._-`` starting with a letter or digit.
    """
    key = f"/{NAMESPACE}/{KIND}/{parse_peer_id(author)}/{name}"
    if _KEY.fullmatch(key) is None:
        raise ValueError(
            f"invalid record name {name[:80]!r}; expected 1 to {MAX_NAME_CHARS} "
            "characters of a-z, 0-9, '.', '_' and '-', the first a letter or digit"
        )
    return key


def parse_record_key(key: str) -> tuple[PeerId, str]:
    """Parse a record key into (author, name).

    Raises:
        RecordRefusedError: ``namespace``: `key` is not a record key.
    """
    match = _KEY.fullmatch(key)
    if match is None:
        raise RecordRefusedError("namespace", f"{key[:160]!r}")
    try:
        return parse_peer_id(match[1]), match[2]
    except ValueError as exc:
        raise RecordRefusedError("namespace", str(exc)) from exc


def encode_record(
    identity: Identity, name: str, value: bytes, *, sequence: int, expires_unix_ns: int
) -> bytes:
    """Return a record signed by `identity`, to be stored under its `record_key`.

    Raises:
        MessageTooLargeError: `value` is larger than `MAX_VALUE_BYTES`.
        ValueError: `name` or `sequence` is invalid.
    """
    if len(value) > MAX_VALUE_BYTES:
        raise MessageTooLargeError(
            f"record value has {len(value)} bytes; the limit is {MAX_VALUE_BYTES}"
        )
    if not 1 <= sequence <= MAX_SEQUENCE:
        raise ValueError(
            f"sequence must be between 1 and {MAX_SEQUENCE}, got {sequence}"
        )
    payload = pb.Record(
        key=record_key(identity.peer_id, name),
        sequence=sequence,
        expires_unix_ns=expires_unix_ns,
        value=value,
    ).SerializeToString(deterministic=True)
    return seal(identity, domain=DOMAIN, payload_type=PAYLOAD_TYPE, payload=payload)


def open_record(key: str, data: bytes) -> Record:
    """Verify the author, signature and structure of a record, but not its expiry.

    Raises:
        RecordRefusedError: ``namespace``, ``too_large``, ``bad_envelope``, ``malformed``,
            ``wrong_author`` (not signed by the peer in `key`) or ``wrong_key`` (signed for
            another key).
    """
    author, name = parse_record_key(key)
    if len(data) > MAX_RECORD_BYTES:
        raise RecordRefusedError("too_large", f"{len(data)} bytes")
    try:
        envelope = unseal(data, domain=DOMAIN, payload_type=PAYLOAD_TYPE)
    except EnvelopeError as exc:
        raise RecordRefusedError("bad_envelope", str(exc)) from exc
    if envelope.author != author:
        raise RecordRefusedError("wrong_author", f"signed by {envelope.author}")
    try:
        wire = pb.Record.FromString(envelope.payload)
    except DecodeError as exc:
        raise RecordRefusedError("malformed", "payload is not a record") from exc
    if wire.key != key:
        raise RecordRefusedError("wrong_key", f"signed for {wire.key[:160]!r}")
    if not 1 <= wire.sequence <= MAX_SEQUENCE or len(wire.value) > MAX_VALUE_BYTES:
        raise RecordRefusedError("malformed", "sequence or value is out of range")
    return Record(author, name, wire.sequence, wire.expires_unix_ns, wire.value)


def validate_record(key: str, data: bytes, *, now_unix_ns: int) -> Record:
    """Verify a record, including its expiry.

    Raises:
        RecordRefusedError: As `open_record`; ``expired``; or ``too_long`` (expires
            later than `MAX_TTL_S` from now).
    """
    record = open_record(key, data)
    remaining_ns = record.expires_unix_ns - now_unix_ns
    if remaining_ns <= 0:
        raise RecordRefusedError(
            "expired", f"record expired {-remaining_ns / NS_PER_S:.0f} s ago"
        )
    if remaining_ns > (MAX_TTL_S + MAX_CLOCK_SKEW_S) * NS_PER_S:
        raise RecordRefusedError(
            "too_long", f"TTL of {remaining_ns / NS_PER_S:.0f} s exceeds the maximum"
        )
    return record


def select_record(key: str, values: Sequence[bytes], *, now_unix_ns: int) -> int | None:
    """Return the index of the newest valid record among `values`.

    Ties in sequence are broken by comparing the bytes, so that all peers agree. Among
    identical records, the last one wins.

    Returns:
        None if no value is valid.
    """
    best: tuple[int, bytes, int] | None = None
    for index, data in enumerate(values):
        try:
            record = validate_record(key, data, now_unix_ns=now_unix_ns)
        except RecordRefusedError:
            continue
        rank = (record.sequence, data, index)
        best = rank if best is None else max(best, rank)
    return None if best is None else best[2]
