"""``zerostate logs``."""

import asyncio
import json
import time

import pytest

from kit.stack.cli_client import store_client
from kit.stack.logs import log_request, text_record
from kit.stack.spans import batch, of_service, span
from kit.stack.temp_store import open_store
from zerostate.cli.main import main
from zerostate.cli.stack import logs
from zerostate.cli.stack.logs import lines_of


def test_records_are_aligned_escaped_and_oldest_first():
    newest = {
        "service": "shop",
        "timeUnixNano": "1500000000",
        "severityNumber": 18,
        "effectiveSeverity": 18,
        "traceId": "0a" * 16,
        "body": {"stringValue": "declined\x1b[2J\nat x()"},
    }
    oldest = {
        "service": "web",
        "timeUnixNano": "1000000000",
        "severityNumber": 0,
        "severityText": "notice",
        "body": {"intValue": "5"},
    }

    first, second = lines_of([newest, oldest])

    assert first == (
        "1970-01-01 00:00:01.000 UTC  notice  web             5",
        False,
    )
    text, is_error = second
    assert text.startswith(
        "1970-01-01 00:00:01.500 UTC  ERROR   shop  0a0a0a0a  declined"
    )
    assert text.isprintable()
    assert is_error


@pytest.fixture
def run_logs(monkeypatch, capsys):
    """Run the command on records with one timestamp, from two processes."""
    store = open_store(batch(of_service("shop", span(1, 1))))
    time_ns = time.time_ns()
    for pid, scope, texts in ((1, "web", "abxxcxdefgxh"), (2, "db", "ix")):
        records = (text_record(text, time_ns) for text in texts)
        request = log_request(*records, scope=scope, resource={"pid": pid})
        asyncio.run(store.logs.write_protobuf(request))
    monkeypatch.setattr(logs, "open_query", lambda _url: store_client(store))

    def run(*arguments):
        assert main(["logs", *arguments]) == 0
        return capsys.readouterr().out.splitlines()

    return run


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["--logger", "db"], "i x"),
        (["--logger", "db", "--exclude", "I", "--exclude", "a"], "x"),
        (["x", "-C", "1"], "b >x >x c >x d - g >x h - i >x"),
        (["x", "-C", "3", "--logger", "web"], "a b >x >x c >x d e f g >x h"),
    ],
)
def test_command_filters_and_prints_surrounding_lines(run_logs, arguments, expected):
    lines = run_logs(*arguments)

    assert [">" * line.startswith(">") + line[-1] for line in lines] == expected.split()


def test_json_has_a_context_for_each_match(run_logs):
    [line] = run_logs("i", "-C", "1", "--json")

    [context] = json.loads(line)["contexts"]
    assert [each["body"] for each in context["after"]] == [{"stringValue": "x"}]
