"""Binding of domain ids to the current context."""

import threading

import trio
from opentelemetry.trace import NoOpTracerProvider

from zerostate.telemetry.bound_ids import bind_ids, bound_ids
from zerostate.telemetry.helper import TraceHelper, with_task_id


def test_nested_ids_are_merged_and_restored():
    with bind_ids(task_id="t", guild_id="g"):
        with bind_ids(guild_id="h", peer_id="p", channel_id="c", message_type="m"):
            assert bound_ids() == {
                "task.id": "t",
                "guild.id": "h",
                "peer.id": "p",
                "channel.id": "c",
                "message.type": "m",
            }
        assert bound_ids() == {"task.id": "t", "guild.id": "g"}
    assert bound_ids() == {}


def test_non_recording_span_binds_initial_ids():
    helper = TraceHelper("shop", provider=NoOpTracerProvider())
    with helper.start_span("order", with_task_id("t"), {"size": 3}):
        with helper.start_span("phase"):
            assert bound_ids() == {"task.id": "t"}
    assert bound_ids() == {}


async def test_child_tasks_inherit_ids():
    seen = []

    async def look():
        seen.append(dict(bound_ids()))

    async with trio.open_nursery() as nursery:
        with bind_ids(task_id="t"):
            nursery.start_soon(look)
        nursery.start_soon(look)

    assert sorted(seen, key=len) == [{}, {"task.id": "t"}]


def test_exit_in_different_context_is_safe():
    block = bind_ids(task_id="t")
    thread = threading.Thread(target=block.__enter__)
    thread.start()
    thread.join()

    block.__exit__(None, None, None)
    assert bound_ids() == {}
