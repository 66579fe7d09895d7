"""``zerostate trace import`` against a mock OTLP receiver."""

import io
import json
import sys
import time
from contextlib import nullcontext
from pathlib import Path

import httpx
import pytest

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.stack.logs import log_request, text_record
from kit.stack.spans import batch, of_service, span, trace_id
from zerostate.cli.failures import exit_code_of
from zerostate.cli.main import main
from zerostate.cli.progress import Progress
from zerostate.cli.query import QueryClient
from zerostate.cli.trace import importer
from zerostate.cli.trace.importer import (
    MAX_ATTEMPTS,
    ImportedFile,
    SpanSender,
    import_file,
)
from zerostate.cli.trace.receiver_discovery import receiver_from_about
from zerostate.errors import QueryError
from zerostate.stack.otlp import (
    decode_protobuf,
    export_response_protobuf,
    resource_spans_to_json,
    status_protobuf,
)
from zerostate.stack.otlp.editable_logs import decode_entries, logs_to_json

_SENT = batch(of_service("shop", span(1, 1), span(1, 2), span(2, 1)))
_LINE = json.dumps(resource_spans_to_json(_SENT.resource_spans))


class _Receiver:
    """Mock receiver that records requests and sends responses in order, repeating the last."""

    def __init__(self, *responses):
        self.requests = []
        self.paths = []
        self.delays = []
        self._responses = list(responses)
        client = httpx.Client(transport=httpx.MockTransport(self._respond))
        self.sender = SpanSender(client, "http://stack/v1/traces", self.delays.append)

    def _respond(self, request):
        if (
            request.method == "GET"
        ):  # Like a Collector, it lacks the stack's own routes.
            return httpx.Response(404)
        assert request.headers["content-type"] == "application/x-protobuf"
        self.requests.append(request.content)
        self.paths.append(request.url.path)
        responses = self._responses
        return responses.pop(0) if len(responses) > 1 else responses[0]


def _imported(tmp_path, receiver, content):
    path = tmp_path / "FILE.TXT"
    path.write_text(content)
    imported = ImportedFile(path)
    can_continue = import_file(imported, receiver.sender, Progress())
    return imported, can_continue


def _report(imported):
    return [line.strip() for line, _ in imported.lines()]


def test_spans_are_sent_and_counted(tmp_path):
    receiver = _Receiver(httpx.Response(200))
    imported, can_continue = _imported(tmp_path, receiver, _LINE)

    assert can_continue
    [request] = receiver.requests
    assert decode_protobuf(request).batch.resource_spans == _SENT.resource_spans
    assert _report(imported) == [
        f"{imported.path}: 3 spans, 2 traces (OTLP JSON)",
        f"zerostate trace show {trace_id(1).hex()}",
        f"zerostate trace show {trace_id(2).hex()}",
    ]


def test_suggested_command_has_url_without_token(tmp_path):
    imported, _ = _imported(tmp_path, _Receiver(httpx.Response(200)), _LINE)

    *_, (line, _) = imported.lines("http://127.0.0.1:9/?token=secret")

    assert line.endswith(f"show {trace_id(2).hex()} --url http://127.0.0.1:9/")


def test_skipped_spans_and_lines_are_reported(tmp_path):
    receiver = _Receiver(
        httpx.Response(200, content=export_response_protobuf(2, "old"))
    )
    imported, _ = _imported(tmp_path, receiver, f"{_LINE}\n{{")

    assert "1 span, 2 traces" in _report(imported)[0]
    assert "skipped 2 spans: old" in _report(imported)
    assert "skipped 1 line: line 2: invalid JSON" in _report(imported)


def test_busy_receiver_is_retried_after_retry_after(
    tmp_path,
):
    busy = httpx.Response(503, headers={"Retry-After": "3"})
    receiver = _Receiver(busy, httpx.Response(429), httpx.Response(200))
    imported, _ = _imported(tmp_path, receiver, _LINE)

    assert imported.span_count == 3
    assert receiver.delays == [3, 1]
    assert len(set(receiver.requests)) == 1


def test_rejection_or_exhausted_retries_abort_import(tmp_path):
    rejection = httpx.Response(400, content=status_protobuf(3, "no thanks"))
    imported, can_continue = _imported(tmp_path, _Receiver(rejection), _LINE)

    assert not can_continue
    assert (
        imported.failure.message
        == "http://stack/v1/traces returned HTTP 400: no thanks"
    )
    always_busy = _Receiver(httpx.Response(503))
    assert not _imported(tmp_path, always_busy, _LINE)[1]
    assert len(always_busy.requests) == MAX_ATTEMPTS


def test_spans_before_truncation_are_sent(tmp_path):
    receiver = _Receiver(httpx.Response(200))
    imported, _ = _imported(tmp_path, receiver, f"{_LINE}\n{_LINE}\n\n")
    damaged = tmp_path / "damaged"
    damaged.write_bytes(_SENT.payload + b"\n\x7f")
    truncated = ImportedFile(damaged)

    assert import_file(truncated, receiver.sender, Progress())
    assert (imported.span_count, truncated.span_count) == (6, 3)
    assert truncated.failure is None
    assert "skipped 1 fragment: file is truncated" in _report(truncated)


def _log_line(time_ns=1):
    return json.dumps(logs_to_json(log_request(text_record("paid", time_ns))))


def test_log_records_are_sent_and_counted(tmp_path):
    receiver = _Receiver(httpx.Response(200))
    imported, _ = _imported(
        tmp_path, receiver, f"{_log_line()}\n{_LINE}\n{_log_line()}"
    )

    assert receiver.paths == ["/v1/traces", "/v1/logs"]
    assert [entry.body for entry in decode_entries(receiver.requests[1])] == 2 * [
        "paid"
    ]
    assert _report(imported)[0].endswith("3 spans, 2 traces, 2 log records (OTLP JSON)")
    assert not imported.left_out


def test_log_records_are_skipped_if_receiver_rejects_logs(tmp_path):
    receiver = _Receiver(httpx.Response(200), httpx.Response(404, text="no logs"))
    imported, _ = _imported(tmp_path, receiver, f"{_LINE}\n{_log_line()}")

    assert (imported.failure, imported.span_count, imported.log_count) == (None, 3, 0)
    assert (
        "skipped 1 log record: http://stack/v1/logs returned HTTP 404: no logs"
        in _report(imported)
    )
    assert "HTTP 404" in _imported(tmp_path, receiver, _log_line())[0].failure.message


@pytest.mark.parametrize(
    "content",
    ["{}", "[]", '{"data": []}', '{"batches": [{}]}', '{"resourceMetrics": []}', _LINE],
)
def test_importing_nothing_is_an_error(tmp_path, content):
    rejection = httpx.Response(200, content=export_response_protobuf(3, "too old"))
    imported, can_continue = _imported(tmp_path, _Receiver(rejection), content)

    assert can_continue
    assert exit_code_of(imported.failure) == 2
    assert imported.failure.message.endswith("no spans or log records were imported")


def test_request_without_spans_is_reported_only_if_the_file_has_none(tmp_path):
    scopes = '{"resourceSpans": [{"scopeSpans": [{"scope": {"name": "flask"}}]}]}\n'
    receiver = _Receiver(httpx.Response(200))

    assert _imported(tmp_path, receiver, scopes)[0].left_out
    assert not _imported(tmp_path, receiver, scopes + _LINE)[0].left_out


def test_shift_to_now_applies_one_offset_to_all_inputs(tmp_path, monkeypatch, capsys):
    receiver = _Receiver(httpx.Response(200))
    monkeypatch.setattr(importer, "open_sender", lambda _: nullcontext(receiver.sender))
    original = _SENT.resource_spans[0].scope_spans[0].spans[0]
    log_ns = original.end_ns + 10**10
    monkeypatch.setattr(
        sys, "stdin", io.TextIOWrapper(io.BytesIO(_log_line(log_ns).encode()))
    )
    (tmp_path / "spans").write_text(_LINE)
    before_ns = time.time_ns()

    assert (
        main(
            [
                "trace",
                "import",
                "--shift-to-now",
                "--json",
                str(tmp_path / "spans"),
                "-",
                "--endpoint",
                UNREACHABLE_ADDRESS,
            ]
        )
        == 0
    )
    shift_ns = json.loads(capsys.readouterr().out)["shift_ns"]
    traces, logs = receiver.requests
    [record] = [entry.message for entry in decode_entries(logs)]
    sent = decode_protobuf(traces).batch.resource_spans[0].scope_spans[0].spans[0]
    assert before_ns <= record.time_unix_nano == log_ns + shift_ns <= time.time_ns()
    assert record.observed_time_unix_nano == 0
    assert (sent.start_ns, sent.end_ns) == (
        original.start_ns + shift_ns,
        original.end_ns + shift_ns,
    )


def test_each_invalid_file_is_reported(tmp_path, capsys):
    files = [tmp_path, tmp_path / "missing", Path(__file__)]
    arguments = ["trace", "import", *map(str, files), "--endpoint", UNREACHABLE_ADDRESS]

    assert main(arguments) == 2
    captured = capsys.readouterr()
    assert captured.out == ""
    for path, problem in zip(
        files, ["Is a directory", "No such file", "the file starts with"], strict=True
    ):
        assert f"error: {path}: " in captured.err
        assert problem in captured.err


def test_json_output_includes_counts_and_error(tmp_path, capsys):
    path = tmp_path / "spans.json"
    path.write_text(_LINE)
    command = [
        "trace",
        "import",
        str(path),
        "--json",
        "--endpoint",
        f"http://{UNREACHABLE_ADDRESS}",
    ]

    assert main(command) == 3
    [entry] = json.loads(capsys.readouterr().out)["files"]
    assert entry["file"] == str(path)
    assert (entry["format"], entry["spans"], entry["left_out"]) == ("OTLP JSON", 0, [])
    assert entry["error"]["code"] == "query"


@pytest.mark.parametrize("endpoint", ["ftp://x", "http://", "http://x:y", ""])
def test_invalid_endpoint_is_rejected(endpoint, capsys):
    assert main(["trace", "import", "-", "--endpoint", endpoint]) == 2
    assert "expected a URL such as http://127.0.0.1:4318" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("ui_url", "receiver"),
    [
        ("https://localhost:26686", "https://127.0.0.1:5318"),
        ("https://traces.example:26686", "https://traces.example:5318"),
        ("https://[2001:db8::1]:26686", "https://[2001:db8::1]:5318"),
    ],
)
def test_discovered_receiver_uses_ui_host(ui_url, receiver):
    assert (
        receiver_from_about({"otlpHttp": "https://127.0.0.1:5318"}, ui_url) == receiver
    )


@pytest.mark.parametrize("about", [{"otlpHttp": ""}, None])
def test_stack_without_receiver_requires_endpoint(about):
    with pytest.raises(QueryError, match="use --endpoint"):
        receiver_from_about(about, "http://stack")


def test_endpoint_overrides_url_variable(monkeypatch, nowhere, capsys):
    monkeypatch.setenv("ZEROSTATE_URL", nowhere)

    assert main(["trace", "import", "-", "--endpoint", "ftp://x"]) == 2
    assert "got 'ftp://x'" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("stored", "warns"),
    [([span(1, 1)], True), ([span(1, 7)], False), (None, False)],
    ids=["same span", "other part of the trace", "no read token"],
)
def test_shift_to_now_warns_of_spans_that_are_already_stored(
    stored, warns, tmp_path, monkeypatch, capsys
):
    def respond(_request):
        if stored is None:
            return httpx.Response(401)
        spans = batch(of_service("shop", *stored)).resource_spans
        return httpx.Response(200, json={"result": resource_spans_to_json(spans)})

    receiver = _Receiver(httpx.Response(200))
    client = httpx.AsyncClient(
        base_url="http://stack", transport=httpx.MockTransport(respond)
    )
    query = nullcontext(QueryClient(client, "http://stack"))
    monkeypatch.setattr(importer, "open_sender", lambda _: nullcontext(receiver.sender))
    monkeypatch.setattr(importer, "open_query", lambda _: query)
    monkeypatch.delenv("ZEROSTATE_URL", raising=False)
    (tmp_path / "spans").write_text(_LINE)

    assert main(["trace", "import", "--shift-to-now", str(tmp_path / "spans")]) == 0
    assert ("stored twice" in capsys.readouterr().err) == warns
    assert len(receiver.requests) == 1


def test_web_page_is_not_taken_for_an_acknowledgement():
    receiver = _Receiver(httpx.Response(200, html="<!doctype html>"))

    with pytest.raises(QueryError, match="not an OTLP receiver"):
        receiver.sender.send(b"")


@pytest.mark.parametrize("status", [401, 403])
def test_denied_import_has_a_hint_about_the_token(tmp_path, status):
    imported, _ = _imported(tmp_path, _Receiver(httpx.Response(status)), _LINE)

    assert "OTEL_EXPORTER_OTLP_HEADERS" in imported.failure.hint
