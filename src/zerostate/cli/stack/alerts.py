"""Alerts of a running stack, and rules tried on its traces."""

import datetime as dt
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from zerostate._base.settings_file import read_text
from zerostate.cli.failures import EXIT_OK, one_line
from zerostate.cli.options import seconds_of
from zerostate.cli.output import print_json, print_lines, print_notes, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.text import columns, counted, number, shown_name, span_of, time_text
from zerostate.errors import QueryError
from zerostate.stack.alerts.rules import parse_rules
from zerostate.units import NS_PER_S

Standing = Mapping[str, Any]
"""What a stack says of its rules and their alerts."""

_MAX_TEXT_COLUMNS: Final = 100

DEFAULT_SINCE: Final = "24h"
"""How far back rules are tried by default."""

CHECK_TIMEOUT_S: Final = 600.0
"""Longest wait for a stack to try all rules of a file, in seconds."""

MAX_SHOWN: Final = 20
"""Alerts of one rule that are shown: the last ones. ``--json`` has up to 1,000."""


async def list_alerts(*, url: str, as_json: bool) -> int:
    """Print the alerts of the stack's rules; return the exit code.

    Raises:
        QueryError: No stack answers, or none that knows alerts.
    """
    async with open_query(url) as query:
        standing = await alerts_of(query)
    if as_json:
        print_json(standing)
        return EXIT_OK
    if standing["file"]:
        print_text(lines_of_alerts(standing))
    else:
        print_notes(["the stack has no alerting rules: zerostate up --alerts FILE"])
    if standing["problem"]:
        print_notes([f"the former rules are in force: {standing['problem']}"])
    if standing["webhook"] and standing["webhook"]["problem"]:
        problem = standing["webhook"]["problem"]
        print_notes([f"alerts cannot be delivered to the webhook: {problem}"])
    return EXIT_OK


async def alerts_of(query: QueryClient) -> Standing:
    """Return what a stack says of its alerts.

    Raises:
        QueryError: None answers, or none that knows alerts.
    """
    answer = await query.ask("/api/zs/alerts")
    if isinstance(answer, dict) and {"file", "problem", "rules"} <= answer.keys():
        return answer
    raise QueryError("the answer is not a list of alerts")


def lines_of_alerts(standing: Standing) -> Iterator[str]:
    """Yield a line for each alert, and one for each rule without any."""
    rows = [("STATE", "SINCE", "VALUE", "ALERT", "")]
    for rule in standing["rules"]:
        for alert in rule["alerts"]:
            since = dt.datetime.fromisoformat(alert["since"]).timestamp()
            rows.append(
                (
                    alert["state"],
                    time_text(int(since) * NS_PER_S),
                    "" if alert["state"] == "resolved" else number(alert["value"]),
                    rule["alert"],
                    alert_text(alert),
                )
            )
        if not rule["alerts"] or rule["lastError"]:
            problem = rule["lastError"] or ""
            rows.append(
                ("error" if problem else "inactive", "", "", rule["alert"], problem)
            )
    return columns(rows)


def alert_text(episode: Mapping[str, Any]) -> str:
    """Return the text for people that an alert has, or else its labels."""
    texts = episode["annotations"]
    text = (
        texts.get("summary")
        or texts.get("description")
        or ", ".join(
            f"{name}={value}"
            for name, value in episode["labels"].items()
            if name != "alertname"
        )
    )
    return shown_name(text, _MAX_TEXT_COLUMNS) if text else ""


async def check_rules(file: Path, *, since: str | None, url: str, as_json: bool) -> int:
    """Check a file and print what came of it; return the exit code.

    Raises:
        ConfigError: Something is wrong with the file, or with `since`.
        QueryError: `since` is given, and no stack answers.
    """
    since_s = seconds_of("--since", since or DEFAULT_SINCE)
    text = read_text(file)
    count = sum(1 for _ in parse_rules(text, file).rules())
    right = f"{file}: no mistakes in {counted(count, 'rule')}"
    try:
        async with open_query(url) as query:
            rules = await tried(query, text, since_s)
    except QueryError as error:
        if since is not None:
            raise
        if as_json:
            print_json({"rules": None})
        else:
            print_text([right])
        print_notes([f"not tried on stored traces: {error}"])
        return EXIT_OK
    if as_json:
        print_json({"rules": rules})
    else:
        print_lines(
            [
                (right, False),
                *((one, False) for one in report(rules, since or DEFAULT_SINCE)),
            ]
        )
    return EXIT_OK


async def tried(query: QueryClient, rules: str, since_s: int) -> list[Any]:
    """Return what a stack says of rules, given the text of their file.

    Raises:
        QueryError: No stack answers, or none that knows alerts.
    """
    answer = await query.ask(
        "/api/zs/alerts/check",
        {"since": f"{since_s}s"},
        content=rules,
        timeout_s=CHECK_TIMEOUT_S,
    )
    match answer:
        case {"rules": list(found)}:
            return found
    raise QueryError("the answer is not a list of rules")


def report(rules: list[Any], since: str) -> Iterator[str]:
    """Yield what came of each rule, in lines."""
    yield f"In the last {since}:"
    for rule in rules:
        name, fired = shown_name(rule["alert"], _MAX_TEXT_COLUMNS), rule["fired"]
        if rule["error"]:
            yield f"{name}: {one_line(rule['error'])}"
            continue
        times = (
            f"have fired {counted(len(fired), 'time')}" if fired else "not have fired"
        )
        yield f"{name}: would {times}"
        if len(fired) > MAX_SHOWN:
            yield f"  … the last {MAX_SHOWN}:"
        for one in fired[-MAX_SHOWN:]:
            yield f"  {_when(one)}  {alert_text(one)}"


def _when(episode: Mapping[str, Any]) -> str:
    start = dt.datetime.fromisoformat(episode["startsAt"])
    shown = f"{start.astimezone():%Y-%m-%d %H:%M:%S}"
    if not episode["endsAt"]:
        return f"{shown}, still firing"
    end = dt.datetime.fromisoformat(episode["endsAt"])
    return f"{shown} for {span_of((end - start).total_seconds())}"
