"""The vectors, tables and limits in docs/reference/protocol.md match the code."""

import re
import subprocess
import sys
from collections import Counter

import pytest

from architecture.repository import ROOT
from interop.protocol_document import (
    DOCUMENT,
    first_column,
    machine_readable,
    undescribed_fields,
)
from zerostate.errors import PeerLostError
from zerostate.evidence.identity import Identity
from zerostate.ids import MESSAGE_ID_BYTES
from zerostate.p2p import P2PConfig
from zerostate.p2p.clock_offset import ClockServer
from zerostate.p2p.config import MAX_TIMEOUT_S
from zerostate.p2p.dht.records import Record, validate_record
from zerostate.p2p.messages import codec, frames, message, requests, server
from zerostate.p2p.messages.message import decode_message
from zerostate.p2p.types import REGISTERED_TYPES, Message
from zerostate.testing import FakeClock

DOCUMENTED = machine_readable()
VECTORS = DOCUMENTED["vectors"]
SENT_UNIX_NS = 1_800_000_000_000_000_000
CODE = (ROOT / "src" / "zerostate" / "p2p").rglob("*.py")
REASON = re.compile(r"(?:Message|Record)RefusedError\(\s*\"(\w+)\"")


def name(vector):
    return vector["name"]


def decoded(vector) -> Message:
    """Decode and verify a vector's message for its route."""
    fields = vector["fields"]
    way = {"topic": fields["topic"]} if "topic" in fields else {}
    return decode_message(
        bytes.fromhex(vector["envelope"]), now_unix_ns=SENT_UNIX_NS + 1, **way
    )


def test_documented_vectors_are_up_to_date():
    tool = ROOT / "tools/generators/generate_protocol_vectors.py"
    subprocess.run([sys.executable, tool, "--check"], check=True, timeout=60)


@pytest.mark.parametrize("vector", VECTORS, ids=name)
def test_message_vector_decodes_as_documented(vector):
    fields = vector["fields"]
    read = decoded(vector)

    assert read.author == vector["peer_id"]
    assert read.author == Identity(bytes.fromhex(vector["seed"])).peer_id
    assert read.carrier.headers() == fields.get("headers", {})
    assert {
        "id": read.id.hex(),
        "type": read.type,
        "to": read.to or "",
        "topic": read.topic or "",
        "sent_unix_ns": str(read.sent_unix_ns),
        "expires_unix_ns": str(read.expires_unix_ns),
        "body": read.body.hex(),
        "in_reply_to": (read.in_reply_to or b"").hex(),
        "sequence": str(read.sequence),
        "error_code": read.error_code,
        "error_message": read.error_message,
        "keep_reply": read.keep_reply,
        "cancels": (read.cancels or b"").hex(),
        "wants_spans": read.wants_spans,
        "shares_spans": read.shares_spans,
    } == {
        "to": "",
        "topic": "",
        "body": "",
        "in_reply_to": "",
        "sequence": "0",
        "error_code": "",
        "error_message": "",
        "keep_reply": False,
        "cancels": "",
        "wants_spans": "",
        "shares_spans": False,
    } | {key: value for key, value in fields.items() if key != "headers"}


@pytest.mark.parametrize("vector", VECTORS, ids=name)
def test_frame_is_length_prefixed_envelope(vector):
    frame, envelope = (bytes.fromhex(vector[part]) for part in ("frame", "envelope"))
    length, rest = frame[: frames.LENGTH_BYTES], frame[frames.LENGTH_BYTES :]

    assert (int.from_bytes(length, "big"), rest) == (len(envelope), envelope)
    assert bytes.fromhex(vector["message"]) in envelope


@pytest.mark.parametrize("given", DOCUMENTED["records"], ids=name)
def test_record_vector_decodes_as_documented(given):
    key, fields = given["key"], given["fields"]
    expires_unix_ns = int(fields["expires_unix_ns"])
    read = validate_record(
        key, bytes.fromhex(given["envelope"]), now_unix_ns=expires_unix_ns - 1
    )

    assert bytes.fromhex(given["record"]) in bytes.fromhex(given["envelope"])
    assert read == Record(
        author=Identity(bytes.fromhex(given["seed"])).peer_id,
        name=given["name"],
        sequence=int(fields["sequence"]),
        expires_unix_ns=expires_unix_ns,
        value=bytes.fromhex(fields["value"]),
    )


class SingleRequestStream:
    """Stream that delivers one request and then ends."""

    remote = VECTORS[0]["peer_id"]

    def __init__(self, request):
        self._requests = [request]
        self.response = b""

    async def read_exactly(self, size_bytes):
        if not self._requests:
            raise PeerLostError("the client closed the stream")
        request = self._requests.pop()
        assert len(request) == size_bytes
        return request

    async def write(self, data):
        self.response += data

    async def aclose(self):
        raise AssertionError("only the client closes the stream")


class ScriptedClock(FakeClock):
    """Clock that returns the given times in sequence."""

    def __init__(self, *times_ns):
        super().__init__()
        self._times_ns = list(times_ns)

    def wall_ns(self):
        return self._times_ns.pop(0)


@pytest.mark.parametrize("given", DOCUMENTED["clock"])
async def test_clock_server_responds_as_documented(given):
    stream = SingleRequestStream(bytes.fromhex(given["question"]))
    times = (int(given[when]) for when in ("received_unix_ns", "sent_unix_ns"))

    await ClockServer(ScriptedClock(*times), counts=Counter()).serve(stream)

    assert stream.response.hex() == given["answer"]


def test_every_registered_type_is_documented_with_vector():
    assert first_column("Message types") == REGISTERED_TYPES
    assert {vector["fields"]["type"] for vector in VECTORS} == REGISTERED_TYPES


def test_every_message_field_is_documented():
    assert undescribed_fields("Message", "p2p/wire.proto", "Message") == []


def test_every_rejection_reason_is_documented():
    reasons = {reason for path in CODE for reason in REASON.findall(path.read_text())}
    text = DOCUMENT.read_text()

    assert len(reasons) > 10
    assert {reason for reason in reasons if f"`{reason}`" not in text} == set()


def test_documented_limits_match_code():
    config = P2PConfig()

    assert DOCUMENTED["limits"] == {
        "envelope_bytes_on_a_stream": config.max_stream_message_bytes,
        "envelope_bytes_over_gossip": config.max_gossip_bytes,
        "clock_skew_s": message.MAX_CLOCK_SKEW_S,
        "message_id_bytes": MESSAGE_ID_BYTES,
        "topic_chars": message.MAX_TOPIC_CHARS,
        "error_message_chars": message.MAX_ERROR_CHARS,
        "error_code_chars": message._MAX_CODE_CHARS,
        "frame_seconds": frames.FRAME_TIMEOUT_S,
        "streams_per_peer": server.MAX_STREAMS_PER_PEER,
        "requests_per_peer": requests.MAX_PENDING_PER_PEER,
        "request_seconds": MAX_TIMEOUT_S,
        "ids_remembered": codec.MAX_SEEN,
        "ids_remembered_per_author": codec.MAX_SEEN_PER_AUTHOR,
    }
