"""The task lifecycle across three in-process peers, with real layers and an in-memory network."""

import hashlib
import json

import pytest

from kit.node.printing_modules import PRINTS_AND_TRAPS
from kit.node.task_world import IDENTITIES, TASKS, open_world
from zerostate.evidence.witness import open_witness
from zerostate.execution.examples import sha256_module
from zerostate.execution.receipt_check import check_receipt
from zerostate.execution.signed_manifest import is_sealed
from zerostate.node.app import HISTORY_NAME
from zerostate.node.storage.history import ExecutorHistory, Record
from zerostate.node.task.requester import MAX_EXECUTORS
from zerostate.testing import assert_trace


@pytest.fixture
async def world(tmp_path):
    async with open_world(tmp_path) as world:
        yield world


async def test_task_is_executed_verified_and_paid_in_one_trace(world, tmp_path):
    output_path = tmp_path / "output"
    report = await world.run(sha256_module(), output_path=output_path)

    expected = hashlib.sha256(b"hello").hexdigest().encode()
    assert report.error_code is None, report.error_message
    assert report.output == expected
    assert output_path.read_bytes() == expected
    assert report.receipt_verified
    assert report.receipt.trace_id == report.trace_id
    assert report.payment.verified
    assert report.payment.amount == report.receipt.price > 0
    assert world.stages == [
        "task.started",
        "guild.formed",
        "task.accepted",
        "task.checked",
        "receipt.verified",
        "payment.done",
        "receipt.witnessed",
    ]


async def test_evidence_is_archived_for_successful_and_failed_tasks(world):
    modules = sha256_module(), (TASKS / "trap.wasm").read_bytes()
    good, trapped = [await world.run(module) for module in modules]

    for report, module, output in zip(
        (good, trapped), modules, (good.output, b""), strict=True
    ):
        archived = {path.name: path.read_bytes() for path in report.kept_in.iterdir()}
        evidence_files = {"receipt", "manifest", "output", "witness", "spot-check"}
        assert set(archived) == evidence_files | {"module", "input"}
        assert (archived["output"], archived["module"]) == (output, module)
        proof = check_receipt(
            archived["receipt"],
            manifest=archived["manifest"],
            module=archived["module"],
            task_input=archived["input"],
            output=archived["output"],
        )
        assert proof.is_proven
        assert proof.receipt == report.receipt
        seen = open_witness(archived["witness"], receipt=archived["receipt"])
        assert seen.witness == report.witness == IDENTITIES["member"].peer_id
        assert is_sealed(archived["manifest"])
    assert report.kept_in == world.directory / "requester" / "tasks" / report.task_id


def subtrees(spans, *tops):
    """Return `tops` and all their descendants in `spans`."""
    span_ids = {span.context.span_id for span in tops}
    size = 0
    while size < len(span_ids):
        size = len(span_ids)
        span_ids |= {
            span.context.span_id
            for span in spans
            if span.parent is not None and span.parent.span_id in span_ids
        }
    return [span for span in spans if span.context.span_id in span_ids]


def without(spans, name):
    """Return `spans` without the subtrees rooted at spans called `name`."""
    excluded = subtrees(spans, *(span for span in spans if span.name == name))
    return [span for span in spans if span not in excluded]


async def test_task_trace_has_expected_structure(world):
    report = await world.run(sha256_module())
    member = set(world.recorders["member"].spans)
    seen = [span for span in world.spans(report.trace_id) if span not in member]

    assert_trace(
        # Which member is notified of the second join depends on the join order.
        without(seen, "p2p.message.guild_update"),
        """
        task.run
          guild.create
            p2p.message.guild_announce
              p2p.gossip.publish PRODUCER
                p2p.gossip.deliver CONSUMER
                  p2p.message.guild_announce
                    guild.join
                      p2p.message.guild_join CLIENT
                        p2p.message.guild_join SERVER
            guild.key_exchange
            guild.key_exchange
          guild.send_message
            p2p.message.task_request
              p2p.gossip.publish PRODUCER
                p2p.gossip.deliver CONSUMER
                  p2p.message.task_request
                    guild.receive_message
                      task.transfer.input
                        p2p.message.task_accept CLIENT
                          p2p.message.task_accept SERVER
                      task.transfer.output
                        p2p.message.task_result CLIENT
                          p2p.message.task_result SERVER
          task.result
          execution.task links=1
            execution.manifest.validate
            execution.wasm.compile
            execution.wasm.instantiate
            execution.wasm.execute
            execution.resources.measure
            execution.receipt.generate
          task.rerun
            execution.wasm.compile
            execution.wasm.instantiate
            execution.wasm.execute
            execution.resources.measure
          payment.flow
            payment.channel.open
              payment.signature.sign
              p2p.message.channel_open CLIENT
                p2p.message.channel_open SERVER
                  payment.signature.sign
            payment.transaction
              payment.signature.sign
              p2p.message.payment_update CLIENT
                p2p.message.payment_update SERVER
                  payment.verify
                    payment.signature.verify
                    payment.channel.update
                      payment.signature.sign
            payment.verify
              payment.signature.verify
          p2p.message.receipt_witness CLIENT
        p2p.message.guild_join SERVER remote-parent
        """,
    )


async def test_failed_module_output_is_reported_and_archived(world):
    report = await world.run(PRINTS_AND_TRAPS)

    archived = {path.name: path.read_bytes() for path in report.kept_in.iterdir()}
    assert (archived["stdout"], archived["stderr"], archived["output"]) == (
        b"half",
        b"panic",
        b"",
    )
    task_json = report.as_json()["task"]
    assert (task_json["stdout_preview"], task_json["stdout_bytes"]) == ("half", 4)
    assert (task_json["stderr_preview"], task_json["stderr_bytes"]) == ("panic", 5)
    assert report.receipt_verified


async def test_trap_marks_spans_as_errors_and_is_free(
    world,
):
    report = await world.run((TASKS / "trap.wasm").read_bytes())

    assert (report.error_code, report.outcome) == ("trap", "trap")
    assert report.receipt_verified
    assert report.receipt.price == 0
    assert report.payment is None
    assert world.failed(report.trace_id) == {
        "task.run": "trap",
        "task.result": "trap",
        "execution.task": "trap",
        "execution.wasm.execute": "trap",
    }


async def test_invalid_module_fails_in_compile_span(world):
    report = await world.run(b"not wasm")

    assert report.error_code == "invalid_module"
    assert "execution.wasm.compile" in world.failed(report.trace_id)


async def test_module_file_name_is_unrestricted(world, tmp_path):
    for name in ("README.md", "My Täsk!.wasm", "...", "x" * 200):
        path = tmp_path / name
        path.write_bytes(sha256_module())
        report = await world.run(b"", module_path=path)

        assert report.error_code is None, (name, report.error_message)


async def test_manifest_is_validated_and_enforced(world):
    for manifest, code in (
        ({"limits": {"fuel": 1000}}, "out_of_fuel"),
        ({"limits": {"fuel": -1}, "unknown": 1}, "manifest"),
        ({"module_sha256": "0" * 64}, "manifest"),
    ):
        report = await world.run(sha256_module(), manifest=manifest)

        assert report.error_code == code, manifest


async def test_missing_input_file_fails_root_span(world, tmp_path):
    missing = tmp_path / "missing"
    report = await world.run(sha256_module(), input_path=missing)

    assert report.error_code == "input_file"
    assert str(missing) in report.error_message
    assert world.failed(report.trace_id) == {"task.run": "input_file"}


async def test_executor_disconnect_fails_with_peer_lost(world):
    loop = (TASKS / "loop.wasm").read_bytes()
    executor = IDENTITIES["executor"].peer_id

    async def progress(stage, text, data=None):
        if stage == "task.accepted":
            await world.network.find(executor).vanish()

    world.progress = progress
    report = await world.run(loop, manifest={"limits": {"wall_s": 2.0}}, queue_s=0.1)

    assert report.error_code == "peer_lost"
    assert world.failed(report.trace_id)["task.result"] == "peer_lost"
    assert "payment.flow" not in {s.name for s in world.spans(report.trace_id)}


async def test_result_timeout_fails_with_task_deadline(world):
    loop = (TASKS / "loop.wasm").read_bytes()
    report = await world.run(
        loop, deadline_s=0.2, manifest={"limits": {"wall_s": 2.0, "fuel": 10**14}}
    )

    assert report.error_code == "task_deadline"
    assert world.failed(report.trace_id)["task.result"] == "task_deadline"


async def test_second_task_reuses_channel(world):
    first = await world.run(sha256_module())
    second = await world.run(sha256_module(), task_input=b"more")

    assert second.payment.channel_id == first.payment.channel_id
    assert (first.payment.nonce, second.payment.nonce) == (1, 2)
    assert second.receipt.trace_id == second.trace_id != first.trace_id


async def test_request_lost_in_gossip_is_resent_directly(world):
    guild_topic = "zerostate/guild/1/"
    world.network.loses = lambda topic, *_: topic.startswith(guild_topic)
    report = await world.run(sha256_module())

    assert report.error_code is None
    names = [s.name for s in world.spans(report.trace_id)]
    assert names.count("execution.task") == 1


BIDDERS = {
    "executor": {"price_base": 10, "price_per_gigafuel": 1000},
    "member": {"capabilities": ("wasm",), "price_base": 20, "price_per_gigafuel": 900},
}
COUNTED = ("candidates", "bids", "asked")


async def test_best_bidder_runs_task_at_its_price(
    tmp_path,
):
    async with open_world(tmp_path, **BIDDERS) as world:
        limits = {"limits": {"fuel": 10**7}}
        report = await world.run(sha256_module(), manifest=limits)
        member = set(world.recorders["member"].spans)
        seen = [s for s in world.spans(report.trace_id) if s not in member]

    assert report.error_code is None, report.error_message
    assert report.executor == IDENTITIES["executor"].peer_id
    fuel = report.receipt.fuel_used
    assert report.receipt.price == 10 - (-1000 * fuel // 10**9)
    assert report.payment.amount == report.receipt.price
    assert world.stages[1:4] == ["guild.formed", "bids.received", "task.accepted"]
    (root,) = [span for span in seen if span.name == "task.run"]
    counts = {name: root.attributes[f"task.{name}"] for name in COUNTED}
    assert counts == {"candidates": 2, "bids": 2, "asked": 1}
    (offer,) = [
        span
        for span in seen
        if span.name == "guild.send_message"
        and span.attributes["message.type"] == "task_offer"
    ]
    assert_trace(
        subtrees(seen, offer),
        """
        guild.send_message remote-parent
          p2p.message.task_offer
            p2p.gossip.publish PRODUCER
              p2p.gossip.deliver CONSUMER
                p2p.message.task_offer
                  guild.receive_message
                    p2p.message.task_bid CLIENT
                      p2p.message.task_bid SERVER
        """,
    )


async def test_executor_history_is_persisted(tmp_path):
    loop = (TASKS / "loop.wasm").read_bytes()
    executor = IDENTITIES["executor"].peer_id
    endless = {"limits": {"wall_s": 1.0, "fuel": 10**14}}
    async with open_world(tmp_path) as world:
        codes = [
            (await world.run(sha256_module())).error_code,
            (await world.run((TASKS / "trap.wasm").read_bytes())).error_code,
            (await world.run(loop, deadline_s=0.2, manifest=endless)).error_code,
        ]
    archived = (tmp_path / "requester" / HISTORY_NAME).read_bytes()

    assert codes == [None, "trap", "task_deadline"]
    assert ExecutorHistory.from_bytes(archived).of(executor) == Record(
        completed=2, late=MAX_EXECUTORS
    )


async def test_task_is_routed_by_manifest_capabilities(tmp_path):
    settings = {"member": {"capabilities": ("wasm", "gpu")}}
    wanted = {"capabilities": ["wasm", "gpu"]}
    async with open_world(tmp_path, **settings) as world:
        report = await world.run(sha256_module(), manifest=wanted)

    assert (report.error_code, report.executor) == (
        None,
        IDENTITIES["member"].peer_id,
    )
    assert "bids.received" not in world.stages


async def test_underpriced_task_error_suggests_sufficient_price(tmp_path):
    async with open_world(tmp_path, **BIDDERS) as world:
        terms = {"base": 9, "per_gigafuel": 0, "max_total": 9}
        report = await world.run(sha256_module(), manifest={"price": terms})
        _, advice = report.error_message.split("price (2); the cheapest requires ")
        again = await world.run(sha256_module(), manifest=json.loads(advice))

    assert (report.error_code, again.error_code) == ("no_executor", None)
    assert world.failed(report.trace_id) == {"task.run": "no_executor"}


@pytest.mark.parametrize(
    "refuses",
    [{"price_base": 10**6, "price_per_gigafuel": 0}, {"max_task_wall_s": 1}],
    ids=["price", "limit"],
)
async def test_declined_task_moves_to_another_executor(tmp_path, refuses):
    settings = {"executor": refuses, "member": {"capabilities": ("wasm",)}}
    late = IDENTITIES["member"].peer_id
    async with open_world(tmp_path, **settings) as world:
        world.network.loses = lambda _topic, _sender, receiver: (
            receiver == late and "task.declined" not in world.stages
        )
        report = await world.run(sha256_module(), members=1)

    assert (report.error_code, report.executor) == (None, late)
    assert report.payment.amount == report.receipt.price
    assert world.stages.count("guild.formed") == 2
