"""Worker frames, reply validation and execution settings."""

import pytest

from zerostate.errors import ConfigError
from zerostate.execution.config import ExecutionConfig
from zerostate.execution.frames import (
    MAX_BODY_BYTES,
    PREFIX_BYTES,
    FrameError,
    decode_header,
    decode_prefix,
    encode_frame,
)
from zerostate.execution.worker_process import Reply


@pytest.mark.parametrize("body", [b"body", bytes(100_000)], ids=["short", "long"])
def test_frame_round_trips(body):
    frame = b"".join(encode_frame({"command": "compile"}, body))
    header_bytes, body_bytes = decode_prefix(frame[:PREFIX_BYTES])
    rest = frame[PREFIX_BYTES:]

    assert decode_header(rest[:header_bytes]) == {"command": "compile"}
    assert rest[header_bytes:] == body
    assert body_bytes == len(body)


def test_oversized_frame_is_rejected_on_encode_and_decode():
    with pytest.raises(FrameError, match="too large"):
        encode_frame({}, bytes(MAX_BODY_BYTES + 1))
    with pytest.raises(FrameError, match="too large"):
        decode_prefix(b"\xff" * PREFIX_BYTES)


@pytest.mark.parametrize("data", [b"", b"[]", b"\xff", b"[" * 60_000])
def test_header_must_be_json_object(data):
    with pytest.raises(FrameError):
        decode_header(data)


@pytest.mark.parametrize(
    "header",
    [
        {},
        {"outcome": 1},
        {"outcome": "ok", "fuel_used": "1"},
        {"outcome": "ok", "fuel_used": True},
        {"outcome": "ok", "fuel_used": 2**63},
        {"outcome": "ok", "surprise": ""},
    ],
)
def test_malformed_reply_is_rejected(header):
    with pytest.raises(FrameError):
        Reply.parse(header, b"")


def test_reply_parses_fields_and_applies_defaults():
    reply = Reply.parse({"outcome": "trap", "fuel_used": 7}, b"")

    assert (reply.outcome, reply.fuel_used, reply.exit_code) == ("trap", 7, 0)


def test_config_reports_all_invalid_settings():
    with pytest.raises(ConfigError) as caught:
        ExecutionConfig(workers=0, compile_timeout_s=0, capabilities=())

    fields = [problem.partition(":")[0] for problem in caught.value.problems]
    assert fields == [
        "execution.workers",
        "execution.compile_timeout_s",
        "execution.capabilities",
    ]
