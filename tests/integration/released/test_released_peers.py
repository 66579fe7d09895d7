"""Current peers resume from the data directories of a release."""

import json

import trio

from kit.node.task_world import TASKS
from zerostate.cli.main import main
from zerostate.ids import ChannelId, TaskId
from zerostate.node.control.record import TaskRecord
from zerostate.node.storage.archive import RECORD_NAME
from zerostate.node.submission import TaskSubmission
from zerostate.units import Minor

TIMEOUT_S = 60


async def test_funded_channel_supports_payment_withdrawal_and_settlement(released):
    tasks = released.facts["tasks"]
    channel_id = ChannelId(tasks[0]["channel_id"])
    with released.running_chain(), trio.fail_after(TIMEOUT_S):
        async with released.running_peers() as (alice, bob):
            payer, payee = alice.payments.channels, bob.payments.channels
            before = await payer.view(channel_id)
            assert (before.phase, before.nonce) == ("open", len(tasks))
            assert before.paid > 0

            payment = await paid_task(alice, released.directory)
            assert (payment.channel_id, payment.nonce) == (channel_id, len(tasks) + 1)

            await payer.withdraw(channel_id, to_payee=Minor(7))
            assert (await payee.view(channel_id)).withdrawn_payee == 7

            settlement = await payer.close(channel_id)
            assert settlement.cooperative
            assert settlement.net == before.paid + payment.amount
            assert settlement.claimed == before.deposit - settlement.net
            while (await payee.view(channel_id)).settlement is None:  # noqa: ASYNC110  # no event for remote state
                await trio.sleep(0.05)


async def paid_task(alice, directory):
    """Submit a task from alice and return its payment."""
    (directory / "input").write_bytes(b"more\n")
    submission = TaskSubmission(
        module_path=TASKS / "word_count.wasm",
        input_path=directory / "input",
        manifest={},
        members=1,
        deadline_s=20,
    )

    async def progress(*_stage):
        pass

    report = await alice.requester.run(submission, progress)
    assert report.error_code is None, report.error_message
    return report.payment


async def test_task_records_and_bans_are_loaded(released):
    facts = released.facts
    with released.running_chain(), trio.fail_after(TIMEOUT_S):
        async with released.running_peers() as (alice, _):
            assert list(alice.bans.ends()) == facts["banned"]
            for task in facts["tasks"]:
                data = await alice.archive.read(TaskId(task["id"]), RECORD_NAME)
                record = TaskRecord.from_bytes(data)
                assert (record.state, record.result["trace_id"]) == (
                    "done",
                    task["trace_id"],
                )


def test_stored_receipts_verify(released, capsys):
    for task in released.facts["tasks"]:
        receipt = released.directory / "alice" / "tasks" / task["id"] / "receipt"

        assert main(["task", "verify", str(receipt), "--json"]) == 0
        report = json.loads(capsys.readouterr().out)
        assert (report["verdict"], report["receipt"]["task_id"]) == (
            "confirmed",
            task["id"],
        )
