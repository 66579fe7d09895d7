"""The shop's recording, its documented ground truth and its launcher."""

import asyncio
import gzip
import re
import subprocess
import sys
from collections import Counter

import pytest

from kit.stack.shop import (
    METRICS,
    RECORDING,
    RECORDING_DIR,
    shop_batches,
    shop_logs,
    shop_requests,
    shop_store,
)
from zerostate.stack.otlp import SpanKind, StatusCode, service_name
from zerostate.stack.otlp.editable_logs import decode_entries

_SHOP = RECORDING_DIR.parent
_README = (_SHOP / "README.md").read_text()


def test_documented_counts_match_recording_and_client():
    entries, errors, spans = Counter(), Counter(), Counter()
    for batch in shop_batches():
        for group in batch.resource_spans:
            service = service_name(group.resource)
            for span in (span for scope in group.scope_spans for span in scope.spans):
                is_entry = span.kind in {SpanKind.SERVER, SpanKind.CONSUMER}
                spans[service] += 1
                entries[service] += is_entry
                errors[service] += is_entry and span.status.code == StatusCode.ERROR
    logs = Counter(
        service_name(entry.origin.resource)
        for entry in decode_entries(b"".join(shop_logs()))
    )

    assert len(spans) == 4
    for name in spans:
        assert (
            f"| {name} | {entries[name]} | {errors[name]} | {spans[name]:,} | {logs[name]} |"
            in _README
        )
    statuses = [int(request["status"]) for request in shop_requests()]
    assert entries["storefront"] == len(statuses)
    assert errors["storefront"] == sum(status >= 500 for status in statuses)


def test_documented_traces_and_logs_are_in_store():
    trace_ids = re.findall(r"`([0-9a-f]{32})`", _README)

    assert len(trace_ids) == 7
    with shop_store() as store:
        for trace_id in trace_ids:
            assert asyncio.run(store.reader.trace(bytes.fromhex(trace_id))).spans
        assert len(asyncio.run(store.logs.services())) == 4


@pytest.mark.parametrize("path", [RECORDING, METRICS], ids=lambda path: path.name)
def test_recording_has_no_local_paths_or_hosts(path):
    text = gzip.decompress(path.read_bytes()).decode()

    assert not re.search(r"/(home|root|tmp|work|Users)/", text)
    assert set(re.findall(r"://([\w.-]+)", text)) <= {"127.0.0.1", "opentelemetry.io"}
    assert set(re.findall(r'"host.name","value":{"stringValue":"(.*?)"', text)) == {
        "shop-host"
    }


def test_launcher_names_missing_programs(tmp_path):
    command = [sys.executable, "-B", _SHOP / "run.py", "--build-dir", tmp_path]
    result = subprocess.run(
        command,
        env={"PATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )

    assert result.returncode == 1
    assert "node, npm: install Node.js" in result.stderr
    assert "java, javac: install a JDK" in result.stderr
