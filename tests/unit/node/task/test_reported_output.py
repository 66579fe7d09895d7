"""Limits on the stdout and stderr that an executor reports."""

import json

import pytest

from zerostate.execution.captured_output import NO_CAPTURED_OUTPUT
from zerostate.execution.frames import MAX_STDERR_BYTES
from zerostate.execution.manifest import Limits, Manifest, PriceTerms
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.archive import MAX_FILE_BYTES
from zerostate.node.task.proof import captured_output_of

MANIFEST = Manifest(
    name="task",
    version="1",
    module_sha256="0" * 64,
    limits=Limits(output_bytes=100),
    price=PriceTerms(base=0, per_gigafuel=0, max_total=0),
)


def test_oversized_streams_are_truncated():
    result = pb.TaskResult(
        outcome="trap",
        stderr=b"a" + b"\x1b" * MAX_STDERR_BYTES,
        stdout=b"\xff" * 100 + b"a",
    )

    printed = captured_output_of(result, MANIFEST)

    assert printed.files() == {
        "stderr": b"\x1b" * MAX_STDERR_BYTES,
        "stdout": b"\xff" * 100,
    }
    assert len(json.dumps(printed.as_json())) < MAX_FILE_BYTES / 2


@pytest.mark.parametrize(
    "result",
    [
        pb.TaskResult(outcome="trap", message="from an older peer"),
        pb.TaskResult(outcome="ok", output=b"1", stdout=b"beside a good output"),
    ],
)
def test_no_printed_output_yields_no_files(result):
    assert captured_output_of(result, MANIFEST) == NO_CAPTURED_OUTPUT
    assert captured_output_of(result, MANIFEST).files() == {}
