"""The Collector configuration for ClickHouse masks the common forms of secrets."""

import json

import httpx
import pytest
import yaml

from architecture.repository import ROOT
from interop.collector_process import CollectorProcess
from interop.collector_program import collector_program
from kit.export.secret_samples import BODY, SECRETS
from kit.processes.held_ports import held_ports
from kit.stack.raw_requests import attributes, logs, model, requests_with, traces
from zerostate._base.redaction.portable import PORTABLE_RULES
from zerostate.stack.otlp.protobuf_encode import encode_value

pytestmark = pytest.mark.collector

FILE = yaml.safe_load((ROOT / "deployments/otel-collector-clickhouse.yaml").read_text())

PLACES = ("span name", "status", "attribute", "event", "resource")
LOG_PLACES = ("log body", "log attribute")

EXPECTED = {
    f"cannot reach postgres://shop:{BODY}@db/shop": "cannot reach postgres://shop:[redacted]@db/shop",
    f'{{"password": "a {BODY}", "token": null}}': '{"password": "[redacted]", "token": null}',
    f"ALTER USER shop PASSWORD '{BODY}'": "ALTER USER shop PASSWORD '[redacted]'",
    f"<password>{BODY}</password>": "<password>[redacted]</password>",
    "UPDATE users SET password = $1, token=?": "UPDATE users SET password = $1, token=?",
    "denied (using password: YES)": "denied (using password: YES)",
}  # fmt: skip


@pytest.fixture
def output_of(tmp_path):
    """Return a function from requests to the JSON lines that the Collector exports."""

    def run(requests):
        path = tmp_path / "output.jsonl"
        pipelines = {
            signal: pipeline | {"exporters": ["file"]}
            for signal, pipeline in FILE["service"]["pipelines"].items()
        }
        with held_ports(2) as (port, metrics_port):
            http = {"endpoint": f"127.0.0.1:{port}"}
            settings = FILE | {
                "receivers": {"otlp": {"protocols": {"http": http}}},
                "exporters": {"file": {"path": str(path)}},
                "service": {"pipelines": pipelines},
            }
            program = collector_program()
            with (
                CollectorProcess(
                    program, settings, metrics_port, tmp_path
                ) as collector,
                httpx.Client(trust_env=False, timeout=60) as client,
            ):
                for signal, body in requests:
                    client.post(
                        f"http://127.0.0.1:{port}/v1/{signal}",
                        content=body,
                        headers={"content-type": "application/x-protobuf"},
                    ).raise_for_status()
                collector.end()
        lines = path.read_text().splitlines()
        assert len(lines) == len(requests)
        return [json.dumps(json.loads(line)) for line in lines]

    return run


def test_text_is_masked_in_every_place(output_of):
    cases = [(text, place) for text in EXPECTED for place in PLACES + LOG_PLACES]

    lines = output_of([requests_with(text)[place] for text, place in cases])

    for (text, place), line in zip(cases, lines, strict=True):
        assert json.dumps(EXPECTED[text]) in line, place


def test_each_rule_with_a_replacement_masks_its_first_sample(output_of):
    samples = [SECRETS[rule][0] for rule in SECRETS if PORTABLE_RULES[rule].replacement]

    lines = output_of([requests_with(text)["attribute"] for text, _ in samples])

    pairs = zip(samples, lines, strict=True)
    assert [text for (text, secret), line in pairs if secret in line] == []


def test_value_of_a_secret_key_is_masked(output_of):
    values = {"http.request.header.authorization": [BODY], "db.password": BODY}
    kept = {"time_to_first_token": 1234}
    body = encode_value(model({"login": {"api_key": BODY}}))

    span, record = output_of(
        [
            ("traces", traces({"attributes": attributes(values | kept)})),
            ("logs", logs({"body": body})),
        ]
    )

    assert BODY not in span + record
    assert "1234" in span
