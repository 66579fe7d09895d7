"""Questions about error groups and logs."""

import re
from collections.abc import AsyncIterator

from conformance.questions.answer import Answer
from conformance.recorded import Recorded
from conformance.scenario import FAILED_EMAILS, PAY, RATES, RATES_PORT, REPORT
from conformance.setups import SERVICE, Setup
from conformance.views import Views

DECLINED = "card declined for order"
UNAVAILABLE = "report store is unavailable"
MAILBOX = r"mailbox \S+ is full"
TIMEOUT = r"(?i)timeout|timed ?out|deadline"
NO_MESSAGE = ("exceptions", "logs")


async def error_groups(recorded: Recorded, views: Views) -> AsyncIterator[Answer]:
    groups = (await views.get("errors"))["groups"]
    sizes = sorted(group["count"] for group in groups if _fails_requests(group))
    truth = sorted(recorded.count(each, "failed") for each in (PAY, REPORT, RATES))
    yield Answer("errors/sizes", sizes, truth, ("server_spans",))

    for name, message, count, gaps in (
        ("uncaught exception", DECLINED, recorded.count(PAY), ("exceptions",)),
        ("handled error", UNAVAILABLE, recorded.count(REPORT), NO_MESSAGE),
        ("consumer", MAILBOX, FAILED_EMAILS, NO_MESSAGE),
    ):
        counts = [group["count"] for group in _with_message(groups, message)]
        yield Answer(f"errors/{name}", counts, [count], gaps)

    counts = [group["count"] for group in groups if _is_timeout(group)]
    yield Answer(
        "errors/timeout", counts, [recorded.count(RATES)], ("calls", "exceptions")
    )

    lines = [_top_line(group) for group in _with_message(groups, DECLINED)]
    truth = _source_lines(recorded.setup, DECLINED)
    yield Answer("errors/source line", lines, truth, ("exceptions", "stack_traces"))

    messages = [group["message"] for group in groups]
    unreadable = [each for each in messages if re.match(r"\s|\d+:", each)]
    yield Answer("errors/blank or numeric start", unreadable, [])

    # An exception that was logged outside any span has no trace.
    linked = [
        group for group in groups if group["impact"] != "logged" or group["endpoints"]
    ]
    found = [await views.count_traces(group["traceql"]) for group in linked]
    yield Answer("traces/error groups", found, [group["count"] for group in linked])


async def logs(recorded: Recorded, views: Views) -> AsyncIterator[Answer]:
    records = (await views.get("logs", service=SERVICE, severity="error"))["logs"]
    traces = {record.get("traceId") for record in records if UNAVAILABLE in str(record)}
    seen = len(traces - {None, ""})
    yield Answer(
        "logs/traces of the handled error", seen, recorded.count(REPORT), ("logs",)
    )


def _fails_requests(group: dict) -> bool:
    # A consumer that starts its own trace has this impact too.
    return group["impact"] == "request" and "emails" not in group["operation"]


def _is_timeout(group: dict) -> bool:
    """Accept the callee's name too, because some clients report only a cancellation."""
    blames_callee = group["service"].endswith(f":{RATES_PORT}")
    return blames_callee or re.search(TIMEOUT, group["message"]) is not None


def _with_message(groups: list[dict], pattern: str) -> list[dict]:
    return [group for group in groups if re.search(pattern, group["message"])]


def _top_line(group: dict) -> str | None:
    found = re.search(r"[\w.-]+:\d+", " ".join(group["frames"][:1]))
    return found[0] if found else None


def _source_lines(setup: Setup, text: str) -> list[str]:
    return [
        f"{path.name}:{number}"
        for path in setup.source_dir.rglob("*")
        if path.suffix in {".go", ".java", ".js", ".py", ".rs"}
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if text in line
    ]
