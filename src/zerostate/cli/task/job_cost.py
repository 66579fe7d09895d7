"""The cost in the summary of ``task map``, divided into what is paid and what is owed."""

from contextlib import suppress

from zerostate.cli.task.job_directory import JobDirectory
from zerostate.errors import ZeroStateError
from zerostate.jobs.control import ControlClient
from zerostate.jobs.node_lookup import RESPONSE_TIMEOUT_S


async def confirm_payments(node: ControlClient, directory: JobDirectory) -> None:
    """Record the deferred payments that the node has made since. Errors are ignored."""
    with suppress(ZeroStateError):
        for task_id in list(directory.unpaid):
            params = {"task_id": task_id}
            status = await node.call(
                "task_is_paid", params, timeout_s=RESPONSE_TIMEOUT_S
            )
            if status.get("is_paid"):
                directory.record_payment(task_id)


def cost_text(cost: int, unpaid: int) -> str:
    paid = f"total cost {cost - unpaid:,}"
    if not unpaid:
        return paid
    return (
        f"{paid}, and {unpaid:,} more is owed until its executor confirms the payment"
    )
