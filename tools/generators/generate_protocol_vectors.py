"""Compute the test vectors in docs/reference/protocol-vectors.json from the inputs listed there.

    python tools/generators/generate_protocol_vectors.py            update the document
    python tools/generators/generate_protocol_vectors.py --check    exit 1 if it is stale

A vector's inputs are its ``seed``, its ``fields`` and, if its body is a protobuf
message, ``body_of``. A channel state's inputs are both parties' seeds and keys, and its
``fields``. All other values are derived.
"""

import json
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pool import Default

from zerostate.evidence.binding import make_binding
from zerostate.evidence.channel import (
    ChannelTerms,
    SignedState,
    encode_state,
    encode_terms,
    state_digest,
    with_payee,
)
from zerostate.evidence.channel_update import (
    ChannelUpdate,
    TaskPayment,
    payment_hash,
)
from zerostate.evidence.envelope import unseal
from zerostate.evidence.ethereum import EthAddress, EthKey
from zerostate.evidence.identity import Identity
from zerostate.guild import messages_pb2 as _guild
from zerostate.ids import MessageId, PeerId, TaskId
from zerostate.node import messages_pb2 as _node
from zerostate.node.spans import messages_pb2 as _spans
from zerostate.p2p.dht import records
from zerostate.p2p.dht.records import encode_record, record_key
from zerostate.p2p.messages.frames import LENGTH_BYTES
from zerostate.p2p.messages.message import DOMAIN, PAYLOAD_TYPE, encode_message
from zerostate.payment import messages_pb2 as _payment
from zerostate.telemetry import TraceCarrier
from zerostate.units import Minor

ROOT = Path(__file__).resolve().parents[2]
DOCUMENT = ROOT / "docs" / "reference" / "protocol-vectors.json"
BODIES = (_guild, _node, _spans, _payment)
"""Imported to register their messages in the protobuf descriptor pool."""

_BYTES = ("in_reply_to", "cancels")
_NUMBERS = ("sent_unix_ns", "expires_unix_ns", "sequence")


def main() -> int:
    """Write the vectors, or with ``--check`` verify that they are current."""
    text = DOCUMENT.read_text()
    content = json.loads(text)
    content["vectors"] = [message(given) for given in content["vectors"]]
    content["records"] = [record(given) for given in content["records"]]
    content["states"] = [state(given) for given in content["states"]]
    updated = json.dumps(content, indent=2) + "\n"
    if "--check" not in sys.argv[1:]:
        DOCUMENT.write_text(updated)
        return 0
    if updated == text:
        return 0
    print(
        f"{DOCUMENT.name}: the test vectors do not match their inputs; if the protocol "
        "change is intentional, run python tools/generators/generate_protocol_vectors.py",
        file=sys.stderr,
    )
    return 1


def message(given: dict[str, Any]) -> dict[str, Any]:
    """Return a message's vector with all derived values."""
    identity = Identity(bytes.fromhex(given["seed"]))
    fields = dict(given["fields"])
    if "body_of" in given:
        fields["body"] = _body(given["body_of"]).hex()
    envelope = encode_message(identity, **_arguments(fields))
    opened = unseal(envelope, domain=DOMAIN, payload_type=PAYLOAD_TYPE)
    frame = len(envelope).to_bytes(LENGTH_BYTES, "big") + envelope
    inputs = {
        name: given[name] for name in ("name", "seed", "body_of") if name in given
    }
    return inputs | {
        "peer_id": identity.peer_id,
        "fields": fields,
        "message": opened.payload.hex(),
        "envelope": envelope.hex(),
        "frame": frame.hex(),
    }


def record(given: dict[str, Any]) -> dict[str, Any]:
    """Return a DHT record's vector with all derived values."""
    identity = Identity(bytes.fromhex(given["seed"]))
    fields = given["fields"]
    envelope = encode_record(
        identity,
        given["name"],
        bytes.fromhex(fields["value"]),
        sequence=int(fields["sequence"]),
        expires_unix_ns=int(fields["expires_unix_ns"]),
    )
    opened = unseal(envelope, domain=records.DOMAIN, payload_type=records.PAYLOAD_TYPE)
    return {
        "name": given["name"],
        "seed": given["seed"],
        "fields": fields,
        "key": record_key(identity.peer_id, given["name"]),
        "record": opened.payload.hex(),
        "envelope": envelope.hex(),
    }


def state(given: dict[str, Any]) -> dict[str, Any]:
    """Return a channel state's vector with all derived values."""
    payer, payee = (
        (Identity(bytes.fromhex(one["seed"])), EthKey(bytes.fromhex(one["key"])))
        for one in (given["payer"], given["payee"])
    )
    fields = given["fields"]
    terms = ChannelTerms(
        chain_id=int(fields["chain_id"]),
        contract=EthAddress(fields["contract"]),
        payer=payer[0].peer_id,
        payer_address=payer[1].address,
        payer_binding=make_binding(*payer),
        payee=payee[0].peer_id,
        deposit=Minor(int(fields["deposit"])),
        salt=bytes.fromhex(fields["salt"]),
    )
    terms = with_payee(terms, make_binding(*payee))
    update = _update(fields)
    digest = state_digest(terms, update)
    proposal = SignedState(encode_terms(terms), update, payer[1].sign(digest).signature)
    agreed = replace(proposal, payee_signature=payee[1].sign(digest).signature)
    return {
        "name": given["name"],
        "payer": given["payer"],
        "payee": given["payee"],
        "fields": fields,
        "channel_id": terms.channel_id,
        "payment_hash": payment_hash(update).hex(),
        "digest": digest.hex(),
        "proposal": encode_state(proposal).hex(),
        "state": encode_state(agreed).hex(),
    }


def _update(fields: dict[str, Any]) -> ChannelUpdate:
    first, *others = (
        TaskPayment(
            TaskId(one["task_id"]), one["receipt_sha256"], Minor(int(one["amount"]))
        )
        for one in fields["payments"]
    )
    return ChannelUpdate(
        int(fields["nonce"]),
        Minor(int(fields["net"])),
        first.task_id,
        first.receipt_sha256,
        first.amount,
        tuple(others),
    )


def _arguments(fields: dict[str, Any]) -> dict[str, Any]:
    """Convert a vector's fields to the arguments of `encode_message`."""
    arguments: dict[str, Any] = {
        "message_type": fields["type"],
        "message_id": MessageId(bytes.fromhex(fields["id"])),
        "body": bytes.fromhex(fields.get("body", "")),
        "carrier": TraceCarrier.from_headers(fields.get("headers", {})),
    }
    for name in fields.keys() - {"type", "id", "body", "headers"}:
        value = fields[name]
        if name in _BYTES:
            value = MessageId(bytes.fromhex(value))
        elif name in _NUMBERS:
            value = int(value)
        elif name == "to":
            value = PeerId(value)
        arguments[name] = value
    return arguments


def _body(body_of: dict[str, Any]) -> bytes:
    ((name, content),) = body_of.items()
    message_class = message_factory.GetMessageClass(
        Default().FindMessageTypeByName(name)
    )
    message = json_format.ParseDict(content, message_class())
    return message.SerializeToString(deterministic=True)


if __name__ == "__main__":
    sys.exit(main())
