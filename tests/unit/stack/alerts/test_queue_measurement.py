import asyncio
from contextlib import asynccontextmanager
from datetime import datetime
from unittest.mock import patch

import pytest

from kit.stack.incidents import erase
from kit.stack.jobs import Jobs
from kit.stack.notifier import PAGE, WEBHOOK, notifier
from kit.stack.spans import T0_NS
from zerostate.errors import StoreUnavailableError
from zerostate.stack.queues.stored import StoredQueues
from zerostate.trace_analysis.reading.example_data import EXAMPLE_ENVIRONMENT

_BACKLOG = "queue_waiting > 10"


def _file(*exprs, **fields):
    more = "".join(f", {key.rstrip('_')}: {text}" for key, text in fields.items())
    rules = ", ".join(
        f"{{alert: A{number}, expr: '{expr}', range: 2m{more}}}"
        for number, expr in enumerate(exprs)
    )
    group = f"{{name: g, query_offset: 0s, rules: [{rules}]}}"
    return f"{WEBHOOK}notify: []\ngroups: [{group}]"


def _stopped_consumer(jobs, stop_s=180, resume_s=430, end_s=720, queue="emails"):
    """Send a message every 10 s. The consumer works off its backlog when it resumes."""
    messages = []
    for at_s in range(5, end_s, 10):
        messages.append(jobs.send(at_s, queue))
        is_late = stop_s <= at_s < resume_s
        jobs.run(messages[-1], resume_s + at_s / 10_000 if is_late else at_s + 0.1)
    return messages


class _Stack:
    def __init__(self, inner):
        self.inner, self.jobs = inner, Jobs()

    async def play(self, until_minute):
        """Store the spans of each minute, and evaluate at its end."""
        while (now_s := self.inner.clock.now_s) < until_minute * 60:
            await self.inner.store.write(self.jobs.batch(now_s, now_s + 60))
            await self.inner.tick(60)

    def sent(self):
        return [
            (each["status"], each["labels"]["queue"]) for each in self.inner.alerts()
        ]

    async def get(self, path=""):
        return (await self.inner.http.get(f"/api/zs/alerts{path}")).json()

    async def rule(self):
        return (await self.get())["rules"][0]

    async def backtest(self, text):
        response = await self.inner.http.post("/api/zs/alerts/check", content=text)
        [rule] = response.json()["rules"]
        return rule["error"] or [
            (_minute(each["startsAt"]), _minute(each["endsAt"]))
            for each in rule["fired"]
        ]


@asynccontextmanager
async def _stack(directory, text):
    async with notifier(directory, text) as inner:
        # A minute between two evaluations would count as a suspension of the process.
        with patch("zerostate.stack.server.availability._MIN_SUSPENSION_NS", 10**15):
            yield _Stack(inner)


def _minute(text):
    return text and (datetime.fromisoformat(text).timestamp() - T0_NS / 10**9) / 60


def test_stopped_consumer_fires_rule_and_resolves_it_when_it_resumes(tmp_path):
    summary = '{summary: "{{ $labels.queue }}: {{ $value }}"}'
    text = _file(_BACKLOG, for_="1m", keep_firing_for="1m", annotations=summary)

    async def run():
        async with _stack(tmp_path, text) as stack:
            _stopped_consumer(stack.jobs)
            states = []
            for minute in range(4, 10):
                await stack.play(minute)
                rule = await stack.rule()
                states.append((rule["state"], rule["value"]))
            history = await stack.get(f"/history?rule={rule['id']}&since=9m")
            return states, stack.inner.alerts(), await stack.backtest(text), history

    states, (fired, resolved), periods, history = asyncio.run(run())

    assert states == [
        *(("inactive", 6), ("pending", 12), ("firing", 18), ("firing", 24)),
        *(("firing", 0), ("resolved", 0)),
    ]
    assert (fired["status"], resolved["status"]) == ("firing", "resolved")
    assert fired["labels"] == {
        "alertname": "A0",
        "queue": "emails",
        "consumer": "worker",
    }
    assert fired["annotations"] == {"summary": "emails: 18"}
    assert fired["generatorURL"] == f"{PAGE}/queues?words=emails"
    assert periods == [(6, 9)]
    assert [value for _, value in history["points"]] == [0, 12, 24, 0]


def test_age_of_sampled_backlog_is_estimated_and_zero_once_it_is_empty(tmp_path):
    async def run():
        async with _stack(tmp_path, _file("queue_oldest_seconds > 2m")) as stack:
            stack.jobs = Jobs(weight=4)
            _stopped_consumer(stack.jobs)
            await stack.play(6)
            [alert] = (await stack.rule())["alerts"]
            await stack.play(8)
            return alert, await stack.rule()

    alert, rule = asyncio.run(run())

    assert alert["value"] == pytest.approx(175, abs=0.1)
    assert alert["annotations"] == {"estimated": "true"}
    assert (rule["state"], rule["value"]) == ("resolved", 0)


@pytest.mark.parametrize(
    ("selector", "environment"),
    [
        ('{queue="other"}', "prod"),
        ('{queue="dead"}', "prod"),
        ("", EXAMPLE_ENVIRONMENT),
    ],
    ids=["no queue", "no consumer", "example"],
)
def test_rule_without_known_backlog_has_no_value(tmp_path, selector, environment):
    async def run():
        async with _stack(tmp_path, _file(f"queue_waiting{selector} >= 0")) as stack:
            stack.jobs._resource["deployment.environment.name"] = environment
            _stopped_consumer(stack.jobs)
            stack.jobs.send(150, "dead")
            await stack.play(3)
            return await stack.rule()

    rule = asyncio.run(run())

    assert (rule["state"], rule["value"], rule["lastError"]) == ("inactive", None, None)
    assert rule["lastEvaluation"]


def test_unknown_backlog_keeps_its_alert_firing_but_no_other(tmp_path):
    async def run():
        async with _stack(tmp_path, _file(_BACKLOG)) as stack:
            _stopped_consumer(stack.jobs)
            _stopped_consumer(stack.jobs, queue="lossy")
            # The consumer resumes with a later message, but the backlog has no deliveries.
            with patch.object(stack.jobs, "run"):
                for at_s in range(370, 410):
                    stack.jobs.send(at_s, "lossy")
            await stack.play(8)
            held = stack.sent(), await stack.rule()
            await stack.play(10)
            return held, stack.sent(), await stack.rule()

    (held, held_rule), sent, rule = asyncio.run(run())

    assert sorted(held) == [
        ("firing", "emails"),
        ("firing", "lossy"),
        ("resolved", "emails"),
    ]
    assert "backlog of an active alert is not known" in held_rule["lastError"]
    assert (sent[3:], rule["lastError"]) == ([("resolved", "lossy")], None)


def test_alert_keeps_firing_when_its_consumer_is_forgotten(tmp_path):
    async def run():
        text = _file('queue_waiting{consumer="worker"} > 10')
        async with _stack(tmp_path, text) as stack:
            _stopped_consumer(stack.jobs, resume_s=10**7)
            await stack.play(5)
            later_minute = 4 * 1_440
            for minute in range(later_minute, later_minute + 25):
                stack.jobs.send(minute * 60 + 5, "emails")
            stack.inner.clock.now_s = later_minute * 60
            await stack.play(later_minute + 25)
            return stack.sent(), await stack.rule()

    sent, rule = asyncio.run(run())

    assert sent == [("firing", "emails")]
    assert "not known" in rule["lastError"]


def test_incomplete_figures_neither_fire_nor_resolve(tmp_path):
    complete = StoredQueues.figures

    async def incomplete(*args, **options):
        return (await complete(*args, **options))[0], False

    async def run():
        async with _stack(tmp_path, _file(_BACKLOG)) as stack:
            _stopped_consumer(stack.jobs)
            with patch.object(StoredQueues, "figures", incomplete):
                await stack.play(5)
                assert stack.sent() == []
            await stack.play(6)
            with patch.object(StoredQueues, "figures", incomplete):
                await stack.play(9)
                assert "incomplete" in await stack.backtest(_file(_BACKLOG))
            assert stack.sent() == [("firing", "emails")]
            assert "incomplete" in (await stack.rule())["lastError"]

    asyncio.run(run())


def test_window_from_before_restart_neither_fires_nor_resolves(tmp_path):
    async def run():
        async with _stack(tmp_path, _file(_BACKLOG)) as stack:
            _stopped_consumer(stack.jobs)
            counts = []
            for minute in range(4, 10):
                await stack.play(minute)
                counts.append(len(stack.sent()))
                if minute in (4, 7):
                    stack.inner.restart()
            return counts

    assert asyncio.run(run()) == [0, 0, 1, 1, 1, 2]


def test_backlog_that_began_after_a_restart_fires_at_once(tmp_path):
    async def run():
        text = _file(_BACKLOG).replace("range: 2m", "range: 5m")
        async with _stack(tmp_path, text) as stack:
            _stopped_consumer(stack.jobs)
            await stack.play(2)
            stack.inner.restart()
            await stack.play(5)
            return stack.sent()

    assert asyncio.run(run()) == [("firing", "emails")]


def test_rules_of_one_evaluation_share_figures(tmp_path):
    async def run():
        async with _stack(
            tmp_path, _file(_BACKLOG, "queue_oldest_seconds > 1")
        ) as stack:
            queues = stack.inner.analyses.queues
            with patch.object(queues, "figures", wraps=queues.figures) as figures:
                await stack.play(2)
            return figures.call_count

    assert asyncio.run(run()) == 2


def test_backtest_has_each_minute_of_several_hours(tmp_path):
    async def run():
        async with _stack(tmp_path, _file(_BACKLOG)) as stack:
            _stopped_consumer(stack.jobs, 3_420, 7_330, end_s=9_000)
            await stack.inner.store.write(stack.jobs.batch())
            stack.inner.clock.now_s = 4 * 3_600
            long_range = _file(_BACKLOG).replace("range: 2m", "range: 1h")
            texts = _file(_BACKLOG), long_range, _file("queue_waiting < 1")
            return [await stack.backtest(each) for each in texts]

    assert asyncio.run(run()) == [[(59, 123)], [(59, 123)], [(3, 58), (123, 152)]]


def test_deletion_erases_only_alerts_of_deleted_queues(tmp_path):
    async def run():
        async with _stack(tmp_path, _file(_BACKLOG)) as stack:
            _stopped_consumer(stack.jobs)
            messages = _stopped_consumer(stack.jobs, queue="private")
            await stack.play(5)
            await erase(stack.inner, [each.trace_id for each in messages])
            await stack.inner.analyses.erase_deleted(erases_history=False)
            with pytest.raises(StoreUnavailableError, match="waiting for the webhook"):
                await stack.inner.alerting.erase_orphaned()
            return [each["labels"]["queue"] for each in (await stack.rule())["alerts"]]

    assert asyncio.run(run()) == ["emails"]
