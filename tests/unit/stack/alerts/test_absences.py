"""What a destination gets when it returns to a configuration in which another has remained."""

import asyncio
from collections import defaultdict

import pytest

from kit.stack.notifier import PAGE, notifier
from zerostate.stack.alerts.notifications import Notification


def _rules(names):
    urls = ", ".join(f"{PAGE}/{name}" for name in names.split(","))
    return f"notify: []\nwebhook: [{urls}]"


def _received(directory, steps, *, restarts):
    """Start with the destinations a and b, and return what each has received.

    The step ``+x`` fires an alert, ``-x`` resolves it, and a number waits that many days.
    Any other step lists the new destinations.
    """
    received = defaultdict(list)

    async def post(url, content):
        sign = "+" if content["status"] == "firing" else "-"
        name = content["commonLabels"]["alertname"]
        received[url.rpartition("/")[2]].append(sign + name)

    async def run():
        async with notifier(directory, _rules("a,b"), post) as stack:
            for step in steps.split():
                if step[0] in "+-":
                    status = "firing" if step[0] == "+" else "resolved"
                    new = Notification(status, {"alertname": step[1]}, {}, 1)
                    await stack.alerting._record("rule", {}, [new])
                elif step.isdigit():
                    stack.clock.now_s += int(step) * 86_400
                else:
                    (directory / "alerts.yaml").write_text(_rules(step))
                if restarts:
                    stack.restart()
                # A changed file is loaded once two checks have seen the same content.
                await stack.alerting.evaluate_due()
                await stack.alerting.evaluate_due()
                await stack.alerting.sender.send_all()
                assert stack.alerting.sender.waiting_count() == 0
            assert stack.alerting.state_store.notifications == {}

    asyncio.run(run())
    return {name: " ".join(events) for name, events in received.items()}


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ("+x a -x 6 a,b", {"a": "+x -x", "b": "+x -x"}),
        ("+x a -x 8 a,b", {"a": "+x -x", "b": "+x"}),
        ("+x a -x +x -x a,b", {"a": "+x -x +x -x", "b": "+x -x"}),
        ("+x a -x +x a,b", {"a": "+x -x +x", "b": "+x -x +x"}),
        ("+x a -x a,c", {"a": "+x -x", "b": "+x", "c": "-x"}),
        ("+x a -x c c,b", {"a": "+x -x", "b": "+x -x"}),
        ("+x a -x b", {"a": "+x -x", "b": "+x -x"}),
    ],
)
def test_returning_destination_is_brought_up_to_date(
    tmp_path, steps, expected, restarts
):
    assert _received(tmp_path, steps, restarts=restarts) == expected
