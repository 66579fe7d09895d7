"""What a destination gets when it replaces another, as when its secret URL is rotated."""

import asyncio

import pytest

from kit.stack.notifier import PAGE, notifier
from zerostate.stack.alerts.notifications import Notification
from zerostate.stack.alerts.transports.failures import UnreachableError


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("names", "expected"),
    [
        ("rotated down", {"rotated": "y", "down": "xy"}),
        ("down rotated", {"rotated": "y", "down": "xy"}),
        ("up repaired", {"up": "y", "repaired": "xy"}),
        ("up down added", {"up": "y", "down": "xy", "added": "xy"}),
        ("down", {"down": "xy"}),
        ("merged", {"merged": "xy"}),
    ],
)
def test_successor_gets_only_what_its_predecessors_lack(
    tmp_path, names, expected, restarts
):
    received, failing = {}, {"down"}

    def text(names):
        urls = ", ".join(f"{PAGE}/{name}" for name in names.split())
        return f"notify: []\nwebhook: [{urls}]"

    async def post(url, content):
        if (name := url.rpartition("/")[2]) in failing:
            raise UnreachableError("is down")
        received[name] = received.get(name, "") + content["commonLabels"]["part"]

    async def notify(stack, part):
        notification = Notification("firing", {"alertname": "A", "part": part}, {}, 1)
        stack.alerting.state_store.record("rule", {}, [notification])
        await stack.tick()

    async def run():
        async with notifier(tmp_path, text("up down"), post) as stack:
            await notify(stack, "x")
            assert received.pop("up") == "x"
            failing.clear()
            (tmp_path / "alerts.yaml").write_text(text(names))
            if restarts:
                stack.restart()
            else:
                # A changed file is loaded once two checks have seen the same content.
                await stack.alerting.evaluate_due()
            await notify(stack, "y")
            # Only a destination without a successor may return for what it has missed.
            queued = stack.alerting.state_store.notifications.values()
            assert [each.labels["part"] for each in queued] == ["y"] * (names == "down")

    asyncio.run(run())

    assert received == expected
