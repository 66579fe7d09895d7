"""cli.doctor: what it says of a peer's settings, and of its test span."""

import asyncio
import json

import httpx
import pytest

from zerostate.cli.doctor import find_test_span, installed, peer_checks
from zerostate.cli.query import QueryClient

CHAIN = {"url": "http://127.0.0.1:8545", "contract": f"0x{'1' * 40}"}


@pytest.mark.parametrize(
    ("confirmations", "found"),
    [
        (127, [True]),
        (128, [True, None]),
        (257, [False]),
    ],
)
def test_a_peer_that_needs_an_archive_node_is_told_so(tmp_path, confirmations, found):
    settings = {
        "service_name": "ann",
        "data_dir": str(tmp_path),
        "chain": {**CHAIN, "confirmations": confirmations},
    }
    path = tmp_path / "ann.json"
    path.write_text(json.dumps(settings))

    checks = list(peer_checks(path))
    assert [check.is_good for check in checks] == found
    if confirmations > 127:
        assert str(confirmations) in checks[-1].finding
        assert ("archive node" in checks[-1].finding) is (None in found)


def test_what_is_missing_is_told_with_its_use_and_how_to_install_it():
    versions = {"grpcio": "1.2", "libp2p": "0.3"}

    lines = list(installed(versions.get))

    assert lines[0] == "Installed"
    assert lines[4:] == [
        "  grpcio 1.2",
        "  libp2p 0.3",
        "Not installed, and needed for this only",
        "  zstd compression: pip install 'zerostate[zstd]'",
        "  structured logs: pip install 'zerostate[logs]'",
        "  peers and tasks of the network: pip install 'zerostate[node]'",
    ]


def test_nothing_is_said_to_be_missing_where_all_is_installed():
    assert "Not installed, and needed for this only" not in installed(lambda _: "1")


TRACE_ID = "ab" * 16


def dropped(reason, trace_id=TRACE_ID):
    span = {"traceId": trace_id, "component": "tail_sampling", "reason": reason}
    return {"/api/zs/dropped-spans": {"spans": [span]}}


def queued(count):
    return {"/api/zs/ledger": {"pipelines": {"traces": {"queuedSpans": count}}}}


@pytest.mark.parametrize(
    ("answers", "is_good", "finding"),
    [
        (dropped("sampled_out") | queued(9), True, "tail_sampling sampled it out"),
        (dropped("disk_full") | queued(9), False, "tail_sampling lost it: disk_full"),
        (queued(1), None, f"it will be at http://stack/trace/{TRACE_ID}"),
        (dropped("sampled_out", "cd" * 16) | queued(0), False, "not at http://stack"),
        ({}, False, "not at http://stack"),
    ],
    ids=["sampled out", "lost", "held back", "never received", "older stack"],
)
def test_a_span_that_is_not_stored_is_bad_only_if_it_is_lost(answers, is_good, finding):
    def answer(request):
        if request.url.path in answers:
            return httpx.Response(200, json=answers[request.url.path])
        return httpx.Response(404, json={"error": {"message": "not found"}})

    async def find():
        transport = httpx.MockTransport(answer)
        async with httpx.AsyncClient(
            transport=transport, base_url="http://stack"
        ) as to:
            query = QueryClient(to, "http://stack")
            return await find_test_span(query, TRACE_ID, timeout_s=0)

    check = asyncio.run(find())

    assert check.is_good is is_good
    assert finding in check.finding
