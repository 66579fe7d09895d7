"""End-to-end checks of the report from ``zerostate demo --json``."""

import hashlib
import json
import re
import signal
import subprocess

import pytest

from e2e.demo_process import REPOSITORY, demo_program, span_named

pytestmark = pytest.mark.e2e

SETTLE = "payment.channel.settle"
STEPS = {
    "guild.create",
    "guild.join",
    "guild.key_exchange",
    "guild.send_message",
    "guild.receive_message",
    "task.result",
    "payment.flow",
    "payment.channel.open",
    "payment.transaction",
    "payment.verify",
    "payment.channel.update",
}
PHASES = [
    "execution.manifest.validate",
    "execution.wasm.compile",
    "execution.wasm.instantiate",
    "execution.wasm.execute",
    "execution.resources.measure",
    "execution.receipt.generate",
]


def check_single_root(report):
    roots = [span for span in report["spans"] if span["parent_span_id"] is None]

    assert [root["name"] for root in roots] == ["task.run"]
    assert roots[0]["service"] == "requester"
    assert len(report["trace_id"]) == 32
    assert "error" not in report


def check_no_orphans_or_errors(report):
    present = {span["span_id"] for span in report["spans"]}
    parents = {span["parent_span_id"] for span in report["spans"]} - {None}

    assert parents <= present
    assert len(present) == len(report["spans"])
    assert {span["status"] for span in report["spans"]} <= {"UNSET", "OK"}


def check_three_peer_processes(report):
    assert {span["service"] for span in report["spans"]} == {
        "requester",
        "executor",
        "member",
    }
    peers = [entry for entry in report["processes"] if entry["peer_id"]]
    assert [entry["role"] for entry in peers] == ["requester", "executor", "member"]
    assert len({entry["pid"] for entry in report["processes"]}) == 5
    assert len({entry["peer_id"] for entry in peers}) == 3


def check_phases_are_ordered_siblings(report):
    task = span_named(report, "execution.task")

    children = [
        span for span in report["spans"] if span["parent_span_id"] == task["span_id"]
    ]

    assert [span["name"] for span in children] == PHASES
    assert {span["service"] for span in children} == {"executor"}


def check_all_steps_present(report):
    assert {span["name"] for span in report["spans"]} >= STEPS


def check_key_exchange_during_formation(report):
    create = span_named(report, "guild.create")
    exchanges = [
        span for span in report["spans"] if span["name"] == "guild.key_exchange"
    ]
    joined = [span for span in report["spans"] if span["name"] == "guild.join"]

    assert len(exchanges) == len(joined) == 2
    assert {span["parent_span_id"] for span in exchanges} == {create["span_id"]}
    assert {span["service"] for span in exchanges} == {"requester"}
    assert [span["attributes"]["guild.key.recipients"] for span in exchanges] == [1, 2]


def check_remote_parent_kinds(report):
    kinds = {span["span_id"]: span["kind"] for span in report["spans"]}
    services = {span["span_id"]: span["service"] for span in report["spans"]}
    hops = {"SERVER": "CLIENT", "CONSUMER": "PRODUCER"}

    received = [span for span in report["spans"] if span["kind"] in hops]

    assert len(received) >= 6
    for span in received:
        assert kinds[span["parent_span_id"]] == hops[span["kind"]]
        assert services[span["parent_span_id"]] != span["service"]


def check_output_hash(report):
    readme = (REPOSITORY / "README.md").read_bytes()
    output = hashlib.sha256(readme).hexdigest()

    assert report["task"]["outcome"] == "ok"
    assert report["task"]["output_preview"].strip() == output
    assert report["receipt"]["input_sha256"] == output
    assert report["task"]["output_sha256"] == report["receipt"]["output_sha256"]
    assert report["task"]["output_sha256"] in {
        hashlib.sha256(text.encode()).hexdigest() for text in (output, output + "\n")
    }


def check_receipt_and_payment(report):
    receipt, payment = report["receipt"], report["payment"]

    assert receipt["verified"] is True
    assert receipt["trace_id"] == report["trace_id"]
    assert receipt["task_id"] == report["task"]["id"]
    assert payment["verified"] is True
    assert payment["amount"] == receipt["price"]


def check_channel_funded_before_payment(report):
    opened = span_named(report, "payment.channel.open")
    funded = span_named(report, "payment.chain.open_channel")
    paid = span_named(report, "payment.transaction")

    assert funded["parent_span_id"] == opened["span_id"]
    assert (funded["kind"], funded["service"]) == ("CLIENT", "requester")
    assert funded["attributes"]["payment.tx_hash"].startswith("0x")
    assert funded["start_ns"] + funded["duration_ns"] <= paid["start_ns"]


def check_settlement(report):
    payment = report["payment"]
    assert payment["settled"] is True
    assert re.fullmatch(r"0x[0-9a-f]{64}", payment["settlement_tx"])
    settlements = {
        entry["service"]: entry["span_names"]
        for entry in report["linked_traces"]
        if entry["root"] == SETTLE
    }
    # The closing party sends the transaction; each party claims its own share.
    assert settlements == {
        "requester": [SETTLE, "payment.chain.close", "payment.chain.claim"],
        "executor": [SETTLE, "payment.chain.claim"],
    }
    assert report["trace_id"] not in {e["trace_id"] for e in report["linked_traces"]}


def check_receipt_event(report):
    issued = span_named(report, "execution.receipt.generate")["events"]

    assert [event["name"] for event in issued] == ["receipt.issued"]
    assert issued[0]["attributes"]["receipt.envelope"]


def check_linked_gossip_delivery(report):
    linked = report["linked_traces"]

    assert "p2p.gossip.deliver" in {
        name for entry in linked for name in entry["span_names"]
    }
    assert len({entry["trace_id"] for entry in linked}) == len(linked)
    assert report["trace_id"] not in {entry["trace_id"] for entry in linked}


def check_urls(report):
    urls = report["urls"]

    assert urls["trace"] == f"{urls['ui']}/trace/{report['trace_id']}"
    assert urls["task"] == f"{urls['ui']}/task/{report['trace_id']}"
    assert urls["otlp_http"].startswith("http://127.0.0.1:")


CHECKS = [
    check_single_root,
    check_no_orphans_or_errors,
    check_three_peer_processes,
    check_phases_are_ordered_siblings,
    check_all_steps_present,
    check_key_exchange_during_formation,
    check_remote_parent_kinds,
    check_output_hash,
    check_receipt_and_payment,
    check_channel_funded_before_payment,
    check_settlement,
    check_receipt_event,
    check_linked_gossip_delivery,
    check_urls,
]


def test_demo_report_passes_all_checks(tmp_path):
    """All checks share one run, because starting a network is expensive."""
    with demo_program(tmp_path, "--json", "--settle", "--shared-stack") as running:
        code, out = running.finish()

    assert code == 0, "".join(running.progress)
    assert out.count("\n") == 1
    report = json.loads(out)
    for check in CHECKS:
        check(report)
    assert not [span for span in report["spans"] if "reported_by" in span]
    assert running.processes_left() == []


@pytest.mark.slow
def test_demo_trace_is_complete_although_only_requester_exports(tmp_path):
    with demo_program(tmp_path, "--json", "--settle") as running:
        code, out = running.finish()

    assert code == 0, "".join(running.progress)
    report = json.loads(out)
    # The other peers' own traces do not reach the stack.
    for check in set(CHECKS) - {check_settlement, check_linked_gossip_delivery}:
        check(report)
    assert {entry["service"] for entry in report["linked_traces"]} == {"requester"}
    peer_ids = {entry["service"]: entry["peer_id"] for entry in report["processes"]}
    for span in report["spans"]:
        is_own = span["service"] == "requester"
        assert span.get("reported_by") == (
            None if is_own else peer_ids[span["service"]]
        )


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_demo_ends_on_the_incident_of_the_executor_that_it_kills(tmp_path):
    with demo_program(tmp_path, "--json", "--incident") as running:
        code, out = running.finish()

    assert code == 0, "".join(running.progress)
    report = json.loads(out)
    assert report["incident"]["causes"][0]["name"] == "executor"
    # A count follows if the executor had a task when it was killed.
    assert "as in a crash" in report["incident"]["summary"]
    assert report["urls"]["incident"].endswith(report["incident"]["id"])
    assert running.processes_left() == []


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_printed_commands_survive_the_kill_and_lead_to_its_incident(tmp_path):
    with demo_program(tmp_path) as running:
        running.wait_for("paste into another terminal")
        first = len(running.progress)
        running.wait_for("Still running at")
        script = "".join(line for line in running.progress[first:] if line[0] == " ")

        pasted = subprocess.check_output(["/bin/sh", "-ec", script], text=True)

        assert "100 of 100 outputs" in pasted
        assert "disconnected" in running.wait_for("incident: ")
        running.signal(signal.SIGINT)
        code, out = running.finish()
    assert code == 0
    assert re.search(r"settled +True", out)
    assert f"View it at {running.ui()}/task/" in out
    assert running.processes_left() == []
