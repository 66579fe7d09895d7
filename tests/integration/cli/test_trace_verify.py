"""`zerostate trace verify` on a real task's trace and on tampered copies of it."""

import json
from dataclasses import replace

import httpx
import pytest

from kit.node.task_world import IDENTITIES
from kit.processes.stack import StackProcess
from zerostate.cli.main import main
from zerostate.cli.trace.verification import VerifiedTrace
from zerostate.evidence.binding import make_binding
from zerostate.evidence.channel import (
    encode_state,
    with_payee,
)
from zerostate.evidence.ethereum import EthKey
from zerostate.evidence.identity import Identity
from zerostate.evidence.receipt import receipt_sha256, seal_receipt
from zerostate.ids import new_task_id
from zerostate.semconv import attributes as attr
from zerostate.units import Minor
from zerostate.verification.rows import Row

RECEIPT, STATE = attr.EVENT_RECEIPT_ISSUED, attr.EVENT_PAYMENT_STATE
EXECUTOR = IDENTITIES["executor"]


def verdict(recording, *more):
    return recording.verify(*more).result.verdict


def rows(result):
    return {row.name: row for row in result.rows}


def resigned(recording, **changed):
    """Return the receipt with other contents, signed by the same executor."""
    return seal_receipt(EXECUTOR, replace(recording.receipt, **changed))


def test_unmodified_trace_is_verified(recording):
    result = recording.verify().result

    assert (result.verdict, result.reasons) == ("verified", ())
    assert result.receipt.receipt == recording.receipt
    assert result.payment.update == recording.state.update
    by_name = rows(result)
    price = str(recording.receipt.price)
    assert by_name["price"].claimed == (price,)
    assert (by_name["price"].signed, by_name["price"].paid) == (price, price)
    assert {row.verdict for row in by_name.values()} == {"agrees"}
    assert {
        "task_id",
        "trace_id",
        "guild_id",
        "requester",
        "executor",
        "outcome",
        "fuel_used",
        "memory_peak_bytes",
        "wall_time_ns",
        "run_unix_ns",
        "receipt_sha256",
        "channel_id",
        "nonce",
    } <= by_name.keys()


def test_failed_task_is_verified_by_receipt_alone(failed_recording):
    result = failed_recording.verify().result

    assert (result.verdict, result.reasons) == ("verified", ())
    assert rows(result)["trap"].signed == "unreachable"
    assert "channel_id" not in rows(result)


@pytest.mark.parametrize(
    ("span", "claim", "row"),
    [
        ("execution.resources.measure", {"wasm__fuel__used": 1}, "fuel_used"),
        ("execution.resources.measure", {"wasm__memory__peak": 1}, "memory_peak_bytes"),
        ("execution.resources.measure", {"task__wall_time_ns": 1}, "wall_time_ns"),
        ("payment.transaction", {"payment__amount": 1}, "price"),
        ("payment.transaction", {"channel__id": "0x" + "1" * 64}, "channel_id"),
        ("execution.task", {"task__id": "task-" + "1" * 32}, "task_id"),
        ("execution.task", {"guild__id": "guild-" + "1" * 32}, "guild_id"),
        ("execution.task", {"task__outcome": "trap"}, "outcome"),
        ("execution.task", {"task__output__sha256": "1" * 64}, "output_sha256"),
        ("execution.receipt.generate", {"receipt__sha256": "1" * 64}, "receipt_sha256"),
        ("task.result", {"peer__id": "12D3KooWSomebody"}, "executor"),
    ],
    ids=lambda value: value if isinstance(value, str) else next(iter(value.values())),
)
def test_altered_attribute_differs(recording, span, claim, row):
    result = recording.claiming(span, **claim).verify().result

    assert result.verdict == "differs"
    assert rows(result)[row].verdict == "differs"
    (value,) = claim.values()
    assert any(row in reason and str(value) in reason for reason in result.reasons)


def with_rejection(recording, key, *, is_payer, is_failed):
    """Return the recording with one party's verification attribute set to false."""

    def change(span):
        attributes = dict(span.attributes)
        # Only the payer also verifies the receipt.
        if (
            span.name != "payment.verify"
            or (attr.RECEIPT_VERIFIED in attributes) != is_payer
        ):
            return span
        status = replace(span.status, code=2) if is_failed else span.status
        claimed = tuple((attributes | {key: False}).items())
        return replace(span, attributes=claimed, status=status)

    return recording.map(change)


@pytest.mark.parametrize("is_failed", [True, False])
@pytest.mark.parametrize("key", [attr.PAYMENT_VERIFIED, attr.RECEIPT_VERIFIED])
def test_payer_rejecting_valid_evidence_differs(recording, key, is_failed):
    name = key.replace(".", "_")
    assert rows(recording.verify().result)[name].claimed == ("true",)

    result = (
        with_rejection(recording, key, is_payer=True, is_failed=is_failed)
        .verify()
        .result
    )

    assert result.verdict == "differs"
    (reason,) = result.reasons
    assert reason.startswith(f"{name}: spans claim")
    assert "false" in reason


@pytest.mark.parametrize("is_failed", [True, False])
def test_payee_rejection_is_allowed_only_on_failed_span(recording, is_failed):
    rejected = with_rejection(
        recording, attr.PAYMENT_VERIFIED, is_payer=False, is_failed=is_failed
    )

    assert verdict(rejected) == ("verified" if is_failed else "differs")


def test_verified_attributes_without_evidence_are_not_signed(recording):
    result = recording.without_events(RECEIPT, STATE).verify().result

    for name in ("payment_verified", "receipt_verified"):
        row = rows(result)[name]
        assert (row.claimed, row.verdict) == (("true",), "not signed")


@pytest.mark.parametrize("span", ["payment.transaction", "payment.channel.update"])
def test_altered_nonce_differs_from_attached_state(recording, span):
    result = recording.claiming(span, payment__nonce=7).verify().result

    assert result.verdict == "differs"
    assert any("nonce" in reason and "7" in reason for reason in result.reasons)


def test_shifted_execution_time_differs(recording):
    def later(span):
        if span.name != "execution.task":
            return span
        shift_ns = 3600 * 10**9
        return replace(
            span, start_ns=span.start_ns + shift_ns, end_ns=span.end_ns + shift_ns
        )

    result = recording.map(later).verify().result

    assert result.verdict == "differs"
    assert rows(result)["run_unix_ns"].verdict == "differs"


def test_missing_spans_do_not_invalidate_evidence(recording):
    """Sampling and crashes lose spans, but the signatures remain valid."""
    sampled = recording.map(
        lambda span: (
            span if any(e.name in {RECEIPT, STATE} for e in span.events) else None
        )
    )

    result = sampled.verify().result

    assert result.verdict == "verified"
    assert rows(result)["fuel_used"].verdict == "not claimed"


def test_trace_without_receipt_has_no_evidence(recording):
    result = recording.without_events(RECEIPT, STATE).verify().result

    assert result.verdict == "no evidence"
    by_name = rows(result)
    assert by_name["fuel_used"].claimed
    assert {row.verdict for row in result.rows} == {"not signed"}


def test_table_omits_fields_without_any_value(recording):
    result = recording.verify().result
    table = (Row("price", claimed=("5",)), Row("nonce", paid="1"), Row("task_id"))

    lines = VerifiedTrace(replace(result, rows=table)).lines()

    words = {word for line, _ in lines for word in line.split()}
    assert words & {"price", "nonce", "task_id"} == {"price", "nonce"}


@pytest.mark.parametrize(
    ("verdicts", "heading"),
    [
        ((("verified", 5),), "One of them:"),
        ((("verified", 4), ("unpaid", 1)), "One with the worst verdict:"),
    ],
)
def test_worst_verdict_is_mentioned_only_if_verdicts_differ(
    recording, verdicts, heading
):
    result = replace(recording.verify().result, task_verdicts=verdicts, tasks_paid=5)

    _, (line, _), *_ = VerifiedTrace(result).lines()

    assert line.endswith(heading)


def test_payment_without_receipt_has_no_evidence(recording):
    result = recording.without_events(RECEIPT).verify().result

    assert result.verdict == "no evidence"
    assert result.payment is not None


def test_receipt_without_payment_is_unpaid(recording):
    result = recording.without_events(STATE).verify().result

    assert result.verdict == "unpaid"
    assert rows(result)["nonce"].verdict == "not signed"


def test_receipt_for_other_trace_differs(recording):
    data = resigned(recording, trace_id="ab" * 16)
    update = replace(recording.state.update, receipt_sha256=receipt_sha256(data))

    result = (
        recording.with_evidence(RECEIPT, data)
        .with_evidence(STATE, recording.signed(update))
        .claiming("execution.receipt.generate", receipt__sha256=receipt_sha256(data))
        .verify()
        .result
    )

    assert result.verdict == "differs"
    assert [row.name for row in result.rows if row.verdict == "differs"] == ["trace_id"]


def test_two_receipts_for_one_task_conflict(recording):
    result = (
        recording.and_evidence(RECEIPT, resigned(recording, price=Minor(1)))
        .verify()
        .result
    )

    assert result.verdict == "conflicting"
    assert "2 different receipts" in result.reasons[0]


def test_extra_receipt_for_other_task_differs(recording):
    other = resigned(recording, task_id=new_task_id())

    assert verdict(recording.and_evidence(RECEIPT, other)) == "differs"


def test_foreign_receipt_differs_and_bad_signature_is_forged(recording):
    outsider = Identity.generate()
    sealed = seal_receipt(
        outsider, replace(recording.receipt, executor=outsider.peer_id)
    )
    # The signature is valid, but the signer is not the executor in this trace.
    assert verdict(recording.with_evidence(RECEIPT, sealed)) == "differs"

    broken = bytearray(recording.sealed_receipt)
    broken[broken.index(recording.receipt.task_id.encode()) + 8] ^= 1
    result = recording.with_evidence(RECEIPT, bytes(broken)).verify().result
    assert result.verdict == "forged"
    assert "signature" in result.reasons[0]


@pytest.mark.parametrize("role", ["requester", "executor"])
def test_state_signed_by_other_key_is_forged(recording, role):
    signed = recording.signed(recording.state.update, **{role: EthKey.generate()})

    result = recording.with_evidence(STATE, signed).verify().result

    assert result.verdict == "forged"
    assert "did not sign this state" in result.reasons[0]


def test_state_with_one_signature_is_forged(recording):
    signed = encode_state(replace(recording.state, payee_signature=b""))

    assert verdict(recording.with_evidence(STATE, signed)) == "forged"


def test_payment_for_other_task_differs(recording):
    update = replace(recording.state.update, task_id=new_task_id())

    result = recording.with_evidence(STATE, recording.signed(update)).verify().result

    assert result.verdict == "differs"
    assert any("pays for another task" in reason for reason in result.reasons)


def test_payment_for_other_receipt_differs(recording):
    update = replace(recording.state.update, receipt_sha256="1" * 64)

    result = recording.with_evidence(STATE, recording.signed(update)).verify().result

    assert result.verdict == "differs"
    assert rows(result)["receipt_sha256"].paid == "1" * 64


def test_underpayment_differs(recording):
    update = replace(recording.state.update, net=Minor(1), amount=Minor(1))

    result = recording.with_evidence(STATE, recording.signed(update)).verify().result

    assert result.verdict == "differs"
    assert rows(result)["price"].paid == "1"


def test_payment_to_other_peer_differs(recording):
    thief, key = Identity.generate(), EthKey.generate()
    terms = replace(recording.terms, payee=thief.peer_id, payee_address=None)
    terms = with_payee(terms, make_binding(thief, key))
    signed = recording.signed(recording.state.update, terms, executor=key)

    result = recording.with_evidence(STATE, signed).verify().result

    assert result.verdict == "differs"
    assert rows(result)["executor"].paid == thief.peer_id


@pytest.fixture(scope="module")
def stack(recording, tmp_path_factory):
    """A real stack that has received the recording."""
    with StackProcess(tmp_path_factory.mktemp("stack")) as stack:
        httpx.post(
            f"{stack.ready['otlp_http']}/v1/traces",
            content=recording.payload(),
            headers={"Content-Type": "application/x-protobuf"},
        ).raise_for_status()
        yield stack


def test_free_task_is_not_reported_as_paid(recording):
    free = (
        recording.with_evidence(RECEIPT, resigned(recording, price=Minor(0)))
        .without_events(STATE)
        .map(lambda span: replace(span, attributes=()))
    )

    lines = [line for line, _ in free.verify().lines()]

    assert lines[-1] == "The trace is verified: signed as claimed, with nothing to pay."


def test_command_prints_table_and_exits_0(recording, stack, capsys):
    code = main(["trace", "verify", recording.trace_id, "--url", stack.ready["ui"]])

    captured = capsys.readouterr()
    assert (code, captured.err) == (0, "")
    lines = captured.out.splitlines()
    assert lines[0] == f"Trace {recording.trace_id}"
    price = str(recording.receipt.price)
    assert [line.split() for line in lines if line.startswith("  price ")] == [
        ["price", price, price, price, "agrees"]
    ]
    assert lines[-1] == "The trace is verified: signed as claimed, and paid as signed."


@pytest.mark.parametrize("command", ["verify", "show"])
def test_command_accepts_trace_id_prefix(recording, stack, capsys, command):
    typed = f" {recording.trace_id[:10].upper()} "

    assert main(["trace", command, typed, "--url", stack.ready["ui"]]) == 0

    assert f"Trace {recording.trace_id}" in capsys.readouterr().out.splitlines()


def test_command_prints_json_verdict(recording, stack, capsys):
    arguments = [
        "trace",
        "verify",
        recording.trace_id,
        "--url",
        stack.ready["ui"],
        "--json",
    ]

    assert main(arguments) == 0

    document = json.loads(capsys.readouterr().out)
    assert (document["trace_id"], document["verdict"]) == (
        recording.trace_id,
        "verified",
    )
    assert document["receipt"]["task_id"] == recording.receipt.task_id
    assert document["payment"]["channel_id"] == recording.terms.channel_id
    assert document["payment"]["amount"] == recording.receipt.price


def test_missing_trace_is_reported_as_json(stack, capsys):
    arguments = ["trace", "verify", "ab" * 16, "--url", stack.ready["ui"], "--json"]

    assert main(arguments) == 2

    assert json.loads(capsys.readouterr().out)["error"]["code"] == "trace_not_found"


def test_chain_option_is_rejected_for_unfunded_channel(recording, stack, capsys):
    ui = stack.ready["ui"]
    arguments = [
        "trace",
        "verify",
        recording.trace_id,
        "--url",
        ui,
        "--chain",
        "http://x",
    ]

    assert main(arguments) == 2

    assert "this channel is unfunded and not on any chain" in capsys.readouterr().err
