"""Pricing and payment of failed tasks under their signed terms."""

import hashlib

import pytest

from kit.node.task_world import IDENTITIES, TASKS, open_world
from zerostate.evidence.channel import verify_cosigned
from zerostate.evidence.receipt import Receipt, receipt_sha256, seal_receipt
from zerostate.execution.receipt_check import check_receipt
from zerostate.execution.signed_manifest import manifest_sha256
from zerostate.ids import parse_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.archive import DEBT_NAME

TRAP = (TASKS / "trap.wasm").read_bytes()
FUEL = 3_000_000_001
TERMS = {"base": 10, "per_gigafuel": 7, "max_total": 1000}
FULL_FUEL_PRICE = 10 + 22
"""Price of `FUEL` under `TERMS`: just over three gigafuel, rounded up."""


def manifest_with(**on_failure):
    """Return manifest fields with the given ``on_failure`` terms."""
    return {"price": TERMS | {"on_failure": on_failure}, "limits": {"fuel": FUEL}}


@pytest.fixture
async def world(tmp_path):
    async with open_world(tmp_path) as world:
        yield world


@pytest.mark.parametrize(
    ("rate", "price"), [("metered", FULL_FUEL_PRICE), ("base", 10)]
)
async def test_trapped_task_is_paid_per_terms_and_still_fails(world, rate, price):
    report = await world.run(TRAP, manifest=manifest_with(trap=rate))

    assert (report.error_code, report.outcome) == ("trap", "trap")
    assert (report.receipt.outcome, report.receipt.price) == ("trap", price)
    assert report.receipt.fuel_used == FUEL
    assert (report.payment.amount, report.payment.verified) == (price, True)
    assert world.stages[-2:] == ["payment.done", "receipt.witnessed"]
    assert report.as_json()["payment"]["amount"] == price
    assert world.failed(report.trace_id) == {
        "task.run": "trap",
        "task.result": "trap",
        "execution.task": "trap",
        "execution.wasm.execute": "trap",
    }


async def test_failure_payment_references_verifiable_receipt(
    world,
):
    report = await world.run(TRAP, manifest=manifest_with(trap="metered"))

    archived = {path.name: path.read_bytes() for path in report.kept_in.iterdir()}
    check = check_receipt(archived["receipt"], manifest=archived["manifest"])
    assert check.is_proven
    assert check.receipt.price == FULL_FUEL_PRICE
    names = {span.name for span in world.spans(report.trace_id)}
    assert {"payment.flow", "payment.transaction", "payment.verify"} <= names
    states = [
        event.attributes["payment.state.signed"]
        for span in world.spans(report.trace_id)
        for event in span.events
        if event.name == "payment.state"
    ]
    assert states
    for state in states:
        paid = verify_cosigned(state).update
        assert (paid.task_id, paid.amount) == (report.task_id, FULL_FUEL_PRICE)
        assert paid.receipt_sha256 == receipt_sha256(archived["receipt"])


async def test_failure_not_covered_by_terms_is_free(world):
    report = await world.run(TRAP, manifest=manifest_with(exit_code="metered"))

    assert (report.error_code, report.receipt.price) == ("trap", 0)
    assert report.payment is None


async def test_successful_and_failed_tasks_share_a_channel(world):
    failed = await world.run(TRAP, manifest=manifest_with(trap="base"))
    good = await world.run(
        (TASKS / "sha256.wasm").read_bytes(), manifest=manifest_with(trap="base")
    )

    assert good.error_code is None
    assert good.payment.channel_id == failed.payment.channel_id
    assert (failed.payment.nonce, good.payment.nonce) == (1, 2)


class OverchargingExecutor:
    """A fake executor that runs nothing and charges `price` for a trap."""

    def __init__(self, world, price):
        self.identity = IDENTITIES["member"]
        self.layers = world.layers["member"]
        self.price = price
        self.receipts = []
        self.layers.guilds.on_message(
            "task_request", self.on_request, continues=lambda *_: True
        )

    async def on_request(self, guild_id, message):
        request = pb.TaskRequest.FromString(message.body)
        send_request, requester = self.layers.peers.request, message.author
        accept = pb.TaskAccept(task_id=request.task_id)
        await send_request(requester, "task_accept", accept.SerializeToString())
        self.receipts.append(self.receipt(request, guild_id, requester))
        result = pb.TaskResult(
            task_id=request.task_id, outcome="trap", receipt=self.receipts[-1]
        )
        await send_request(requester, "task_result", result.SerializeToString())

    def receipt(self, request, guild_id, requester):
        return seal_receipt(
            self.identity,
            Receipt(
                task_id=parse_task_id(request.task_id),
                trace_id=request.trace_id,
                guild_id=guild_id,
                requester=requester,
                executor=self.identity.peer_id,
                manifest_sha256=manifest_sha256(request.manifest),
                module_sha256=request.module_sha256.hex(),
                input_sha256=request.input_sha256.hex(),
                output_sha256=hashlib.sha256(b"").hexdigest(),
                outcome="trap",
                exit_code=0,
                fuel_used=FUEL,
                memory_peak_bytes=0,
                cpu_time_ns=1,
                wall_time_ns=1,
                started_unix_ns=1,
                ended_unix_ns=2,
                engine_version="none",
                engine_config_sha256="0" * 64,
                price=self.price,
                trap="unreachable",
            ),
        )


@pytest.fixture
async def gpu_world(tmp_path):
    """A world in which only the member offers the task's capability, but runs no executor."""
    offers = {"capabilities": ("witness", "gpu")}
    async with open_world(tmp_path, member=offers) as world:
        yield world


WANTS_GPU = {**manifest_with(trap="metered"), "capabilities": ["gpu"]}


async def test_receipt_with_wrong_price_is_not_paid(gpu_world):
    executor = OverchargingExecutor(gpu_world, FULL_FUEL_PRICE)
    for price in (FULL_FUEL_PRICE + 1, FULL_FUEL_PRICE - 1, 1000, 10**9):
        executor.price = price
        report = await gpu_world.run(TRAP, manifest=WANTS_GPU)

        assert report.error_code == "evidence"
        problem = f"price: {price}, but the terms give {FULL_FUEL_PRICE}"
        assert problem in report.error_message
        assert report.payment is None
        assert "payment.flow" not in {s.name for s in gpu_world.spans(report.trace_id)}
        assert not (report.kept_in / DEBT_NAME).exists()
        # The signed receipt is archived as evidence against the executor.
        archived = (report.kept_in / "receipt").read_bytes()
        assert archived == executor.receipts[-1]
        manifest = (report.kept_in / "manifest").read_bytes()
        assert check_receipt(archived, manifest=manifest).problems == (problem,)


async def test_payment_failure_is_reported_without_masking_task_failure(gpu_world):
    # The fake executor records no earnings, so it rejects even the correct payment.
    OverchargingExecutor(gpu_world, FULL_FUEL_PRICE)
    report = await gpu_world.run(TRAP, manifest=WANTS_GPU, spot_check_ratio=0)

    assert (report.error_code, report.payment) == ("trap", None)
    assert gpu_world.stages[-1] == "payment.failed"
    assert gpu_world.failed(report.trace_id)["payment.transaction"] == "price"
