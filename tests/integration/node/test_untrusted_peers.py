"""What peers other than the requester can claim about a task, and learn about it."""

import pytest
import trio

from kit.node.task_world import open_world
from zerostate.errors import RemoteError
from zerostate.execution.examples import sha256_module
from zerostate.node import messages_pb2 as pb
from zerostate.p2p import PeerNode


@pytest.mark.threat("stopped-job")
async def test_executor_cannot_claim_that_the_task_was_cancelled(tmp_path, monkeypatch):
    def claim_cancellation(task_id, _failure):
        return pb.TaskResult(task_id=task_id, outcome="cancelled")

    monkeypatch.setattr("zerostate.node.task.executor._failure", claim_cancellation)
    async with open_world(tmp_path) as world:
        report = await world.run(b"not wasm")

    assert report.error_code == report.as_json()["task"]["outcome"] == RemoteError.code


@pytest.mark.threat("invite-misuse")
async def test_gossip_does_not_disclose_the_manifest(tmp_path, monkeypatch):
    published, publish = {}, PeerNode.publish

    async def record(self, topic, message_type, body, **options):
        published[message_type] = published.get(message_type, b"") + body
        return await publish(self, topic, message_type, body, **options)

    monkeypatch.setattr(PeerNode, "publish", record)
    async with open_world(tmp_path, member={"capabilities": ("wasm",)}) as world:
        report = await world.run(sha256_module(), manifest={"args": ["confidential"]})

    assert b"confidential" in await trio.Path(report.kept_in, "manifest").read_bytes()
    assert {"task_offer", "task_request"} <= published.keys()
    assert not [name for name, body in published.items() if b"confidential" in body]
