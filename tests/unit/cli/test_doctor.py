"""The peer settings, installation and test span checks of ``zerostate doctor``."""

import asyncio
import json

import httpx
import pytest

from zerostate._base.platform.installation import install_command
from zerostate.cli.doctor import find_test_span, installed, peer_checks
from zerostate.cli.query import QueryClient
from zerostate.stack.collector import Ledger

CHAIN = {"url": "http://127.0.0.1:8545", "contract": f"0x{'1' * 40}"}


@pytest.mark.parametrize(
    ("confirmations", "expected"),
    [
        (127, [True]),
        (128, [True, None]),
        (257, [False]),
    ],
)
def test_peer_checks_warn_when_archive_node_is_needed(
    tmp_path, confirmations, expected
):
    settings = {
        "service_name": "ann",
        "data_dir": str(tmp_path),
        "chain": {**CHAIN, "confirmations": confirmations},
    }
    path = tmp_path / "ann.json"
    path.write_text(json.dumps(settings))

    checks = list(peer_checks(path))
    assert [check.is_good for check in checks] == expected
    if confirmations > 127:
        assert str(confirmations) in checks[-1].finding
        assert ("archive node" in checks[-1].finding) is (None in expected)


def test_missing_extras_are_listed_with_install_commands():
    versions = {"grpcio": "1.2", "libp2p": "0.3"}

    lines = list(installed(versions.get))

    assert lines[0] == "Installed"
    assert lines[4:] == [
        "  grpcio 1.2",
        "  libp2p 0.3",
        "Optional, not installed",
        f"  tracing of common libraries: {install_command('instrumentations')}",
        f"  zstd compression: {install_command('zstd')}",
        f"  structured logs: {install_command('logs')}",
        f"  task network: {install_command('node')}",
    ]


def test_complete_installation_lists_no_missing_extras():
    assert "Optional, not installed" not in installed(lambda _: "1")


TRACE_ID = "ab" * 16


def dropped(reason, trace_id=TRACE_ID):
    span = {"traceId": trace_id, "component": "tail_sampling", "reason": reason}
    span |= {"spanId": "01" * 8, "name": "test", "service": "doctor", "timeNs": 1}
    return {"/api/zs/dropped-spans": {"spans": [span]}}


def queued(count):
    counts = {"receivedSpans": count, "passedSpans": 0, "queuedSpans": count}
    counts |= {"sampledOutSpans": {}, "droppedSpans": {}}
    details = {"pipelines": {"traces": counts}, "exporters": {}, "store": {}}
    return {"/api/zs/ledger": Ledger().to_json() | details}


@pytest.mark.parametrize(
    ("responses", "is_good", "finding"),
    [
        (dropped("sampled_out") | queued(9), True, "tail_sampling sampled it out"),
        (
            dropped("disk_full") | queued(9),
            False,
            "tail_sampling dropped it: disk_full",
        ),
        (queued(1), None, f"will appear at http://stack/trace/{TRACE_ID}"),
        (
            dropped("sampled_out", "cd" * 16) | queued(0),
            False,
            "not found at http://stack",
        ),
        ({}, False, "not found at http://stack"),
    ],
    ids=["sampled out", "dropped", "buffered", "never received", "older stack"],
)
def test_unstored_span_fails_check_only_if_lost(responses, is_good, finding):
    def respond(request):
        if request.url.path in responses:
            return httpx.Response(200, json=responses[request.url.path])
        return httpx.Response(404, json={"error": {"message": "not found"}})

    async def find():
        transport = httpx.MockTransport(respond)
        async with httpx.AsyncClient(
            transport=transport, base_url="http://stack"
        ) as client:
            query = QueryClient(client, "http://stack")
            return await find_test_span(query, TRACE_ID, timeout_s=0)

    check = asyncio.run(find())

    assert check.is_good is is_good
    assert finding in check.finding
