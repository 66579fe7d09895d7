"""``zerostate trace import`` against a receiver of OTLP."""

import json
from pathlib import Path

import httpx
import pytest

from kit.nobody import NOBODY
from kit.stack.spans import batch, of_service, span, trace_id
from zerostate.cli.main import main
from zerostate.cli.progress import Progress
from zerostate.cli.trace.importer import (
    MAX_ATTEMPTS,
    ImportedFile,
    SpanSender,
    import_file,
    receiver_from_about,
)
from zerostate.errors import QueryError
from zerostate.stack.otlp import (
    decode_protobuf,
    export_response_protobuf,
    resource_spans_to_json,
    status_protobuf,
)

_SENT = batch(of_service("shop", span(1, 1), span(1, 2), span(2, 1)))
_LINE = json.dumps(resource_spans_to_json(_SENT.resource_spans))


class _Receiver:
    """Answers as told, the last for all that follow; keeps what it was sent."""

    def __init__(self, *answers):
        self.requests = []
        self.pauses = []
        self._answers = list(answers)
        client = httpx.Client(transport=httpx.MockTransport(self._answer))
        self.sender = SpanSender(client, "http://stack/v1/traces", self.pauses.append)

    def _answer(self, request):
        assert request.headers["content-type"] == "application/x-protobuf"
        self.requests.append(request.content)
        answers = self._answers
        return answers.pop(0) if len(answers) > 1 else answers[0]


def _imported(tmp_path, receiver, content):
    path = tmp_path / "FILE.TXT"
    path.write_text(content)
    imported = ImportedFile(path)
    goes_on = import_file(imported, receiver.sender, Progress())
    return imported, goes_on


def _said(imported):
    return [line.strip() for line, _ in imported.lines()]


def test_the_spans_are_sent_and_counted(tmp_path):
    receiver = _Receiver(httpx.Response(200))
    imported, goes_on = _imported(tmp_path, receiver, _LINE)

    assert goes_on
    [request] = receiver.requests
    assert decode_protobuf(request).batch.resource_spans == _SENT.resource_spans
    assert _said(imported) == [
        f"{imported.path}: 3 spans, 2 traces (OTLP JSON)",
        f"zerostate trace show {trace_id(1).hex()}",
        f"zerostate trace show {trace_id(2).hex()}",
    ]


def test_the_command_that_shows_a_trace_names_the_stack_but_not_its_token(tmp_path):
    imported, _ = _imported(tmp_path, _Receiver(httpx.Response(200)), _LINE)

    *_, (line, _) = imported.lines("http://127.0.0.1:9/?token=secret")

    assert line.endswith(f"show {trace_id(2).hex()} --url http://127.0.0.1:9/")


def test_what_the_receiver_left_out_is_told(tmp_path):
    receiver = _Receiver(
        httpx.Response(200, content=export_response_protobuf(2, "old"))
    )
    imported, _ = _imported(tmp_path, receiver, f"{_LINE}\n{{")

    assert "1 span, 2 traces" in _said(imported)[0]
    assert "left out: 2 spans: old" in _said(imported)
    assert "left out: 1 line: line 2: not JSON" in _said(imported)


def test_a_busy_receiver_gets_the_request_again_after_the_pause_that_it_asks_for(
    tmp_path,
):
    busy = httpx.Response(503, headers={"Retry-After": "3"})
    receiver = _Receiver(busy, httpx.Response(429), httpx.Response(200))
    imported, _ = _imported(tmp_path, receiver, _LINE)

    assert imported.span_count == 3
    assert receiver.pauses == [3, 1]
    assert len(set(receiver.requests)) == 1


def test_a_receiver_that_refuses_ends_the_import(tmp_path):
    refusal = httpx.Response(400, content=status_protobuf(3, "no thanks"))
    imported, goes_on = _imported(tmp_path, _Receiver(refusal), _LINE)

    assert not goes_on
    assert imported.failure.message == "http://stack/v1/traces said 400: no thanks"
    always_busy = _Receiver(httpx.Response(503))
    assert not _imported(tmp_path, always_busy, _LINE)[1]
    assert len(always_busy.requests) == MAX_ATTEMPTS


def test_what_came_before_the_damage_is_sent(tmp_path):
    receiver = _Receiver(httpx.Response(200))
    imported, _ = _imported(tmp_path, receiver, f"{_LINE}\n{_LINE}\n\n")
    damaged = tmp_path / "damaged"
    damaged.write_bytes(_SENT.payload + b"\n\x7f")
    cut = ImportedFile(damaged)

    assert import_file(cut, receiver.sender, Progress())
    assert (imported.span_count, cut.span_count) == (6, 3)
    assert cut.failure.message == f"{damaged}: the file breaks off"


def test_each_file_that_cannot_be_used_is_named(tmp_path, capsys):
    files = [tmp_path, tmp_path / "missing", Path(__file__)]
    arguments = ["trace", "import", *map(str, files), "--endpoint", NOBODY]

    assert main(arguments) == 2
    told = capsys.readouterr()
    assert told.out == ""
    for path, problem in zip(
        files, ["Is a directory", "No such file", "it begins with"], strict=True
    ):
        assert f"error: {path}: " in told.err
        assert problem in told.err


def test_the_answer_in_json_has_all_of_it(tmp_path, capsys):
    path = tmp_path / "spans.json"
    path.write_text(_LINE)
    command = [
        "trace",
        "import",
        str(path),
        "--json",
        "--endpoint",
        f"http://{NOBODY}",
    ]

    assert main(command) == 3
    [found] = json.loads(capsys.readouterr().out)["files"]
    assert found["file"] == str(path)
    assert (found["format"], found["spans"], found["left_out"]) == ("OTLP JSON", 0, [])
    assert found["error"]["code"] == "query"


@pytest.mark.parametrize("endpoint", ["ftp://x", "http://", "http://x:y", ""])
def test_an_endpoint_that_is_no_address_is_refused(endpoint, capsys):
    assert main(["trace", "import", "-", "--endpoint", endpoint]) == 2
    assert "is not a URL like http://127.0.0.1:4318" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("page", "receiver"),
    [
        ("https://localhost:26686", "https://127.0.0.1:5318"),
        ("https://traces.example:26686", "https://traces.example:5318"),
        ("https://[2001:db8::1]:26686", "https://[2001:db8::1]:5318"),
    ],
)
def test_the_receiver_of_a_stack_is_on_the_host_of_its_page(page, receiver):
    assert receiver_from_about({"otlpHttp": "https://127.0.0.1:5318"}, page) == receiver


@pytest.mark.parametrize("about", [{"otlpHttp": ""}, None])
def test_a_stack_that_names_no_receiver_needs_an_endpoint(about):
    with pytest.raises(QueryError, match="give --endpoint"):
        receiver_from_about(about, "http://stack")


def test_an_endpoint_counts_for_more_than_the_variable(monkeypatch, nowhere, capsys):
    monkeypatch.setenv("ZEROSTATE_URL", nowhere)

    assert main(["trace", "import", "-", "--endpoint", "ftp://x"]) == 2
    assert "--endpoint: 'ftp://x'" in capsys.readouterr().err
