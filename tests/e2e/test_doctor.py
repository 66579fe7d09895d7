"""``zerostate doctor`` as a person runs it: against no stack, a stack, bad settings."""

import os
import re
import subprocess
import sys

import pytest

from kit.nobody import NOBODY
from kit.processes.stack import StackProcess
from zerostate.execution.confinement_report import confinement_report

pytestmark = pytest.mark.e2e

NODE_ONLY = ["coincurve", "cryptography", "libp2p", "trio", "wasmtime", "web3"]
"""What the extra "stack" does not install; the doctor must do without."""

COMMAND = f"""
import sys
sys.modules.update(dict.fromkeys({NODE_ONLY}))
from zerostate.cli import entry_point
entry_point()
"""


def doctor(*arguments, **environ):
    clean = {k: v for k, v in os.environ.items() if not k.startswith("OTEL_")}
    return subprocess.run(
        [sys.executable, "-c", COMMAND, "doctor", *arguments],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        env=clean | environ,
    )


def test_it_sends_a_span_and_finds_it_again(tmp_path):
    with StackProcess(tmp_path) as stack:
        page, endpoint = stack.ready["ui"], stack.ready["otlp_http"]
        done = doctor("--url", page, OTEL_EXPORTER_OTLP_ENDPOINT=endpoint)

    assert done.returncode == 0, done.stdout + done.stderr
    assert f"{endpoint}  (OTEL_EXPORTER_OTLP_ENDPOINT)" in done.stdout
    assert "ok   test span" in done.stdout
    assert f"ok   found again: {page}/trace/" in done.stdout
    assert "hot paths: " in done.stdout
    assert done.stdout.endswith("\nAll is well: a span sent from here arrives.\n")


TAIL_SAMPLING = """
receivers:
  otlp:
processors:
  tail_sampling:
    decision_wait: {wait}
    policies:
      - {{name: errors, type: status_code, status_code: {{status_codes: [ERROR]}}}}
exporters:
  zerostate:
service:
  pipelines:
    traces:
      receivers: [otlp]
      processors: [tail_sampling]
      exporters: [zerostate]
"""


@pytest.mark.parametrize(
    ("wait", "finding"),
    [
        (
            "1s",
            "ok   pipelines: the stack received the span, and tail_sampling sampled",
        ),
        ("300s", "-    found again: not stored yet: the pipeline traces holds spans"),
    ],
    ids=["sampled out", "held back"],
)
def test_tail_sampling_is_no_fault(tmp_path, wait, finding):
    config = tmp_path / "pipelines.yaml"
    config.write_text(TAIL_SAMPLING.format(wait=wait))
    with StackProcess(tmp_path / "data", "--config", str(config)) as stack:
        page, endpoint = stack.ready["ui"], stack.ready["otlp_http"]
        done = doctor("--url", page, OTEL_EXPORTER_OTLP_ENDPOINT=endpoint)

    assert done.returncode == 0, done.stdout + done.stderr
    assert finding in done.stdout


def test_it_tells_what_keeps_a_module_in_and_that_is_no_matter_of_spans():
    done = doctor(OTEL_EXPORTER_OTLP_ENDPOINT=f"http://{NOBODY}")

    measures = confinement_report()
    section = done.stdout.partition("\nSandbox for tasks")[2].splitlines()[1:]
    told = section[: len(measures)]
    assert told == [
        f"  {'ok ' if one.is_in_force else 'off'}  {one.name}: {one.finding}"
        for one in measures
    ]
    assert "ok   empty environment" in done.stdout


def test_an_endpoint_that_nobody_serves_is_named_with_what_to_do():
    done = doctor(OTEL_EXPORTER_OTLP_ENDPOINT=f"http://{NOBODY}")

    assert done.returncode == 3
    assert "see the lines marked BAD" in done.stdout
    assert f"BAD  endpoint: nobody answers at http://{NOBODY}/v1/traces" in done.stdout
    assert "zerostate up" in done.stdout


def test_an_address_without_its_path_is_told_what_to_check(tmp_path):
    with StackProcess(tmp_path) as stack:
        done = doctor(OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=stack.ready["otlp_http"])

    assert done.returncode == 3
    assert "HTTP 404" in done.stderr
    assert "BAD  test span: not delivered: refused" in done.stdout
    assert "the path, which is /v1/traces for a stack" in done.stdout


def test_every_variable_that_is_left_out_is_listed_once():
    done = doctor(
        OTEL_TRACES_SAMPLER="sometimes",
        OTEL_BSP_MAX_QUEUE_SIZE="0",
        OTEL_TRACES_EXPORTER="none",
        OTEL_PROPAGATORS="b33",
        OTEL_SERVICENAME="shop",
    )

    assert done.returncode == 3
    assert "BAD  OTEL_TRACES_SAMPLER: 'sometimes' is not one of" in done.stdout
    assert "BAD  OTEL_BSP_MAX_QUEUE_SIZE: '0' is not" in done.stdout
    assert "BAD  OTEL_PROPAGATORS: 'b33' is left out" in done.stdout
    assert (
        "BAD  OTEL_SERVICENAME: unknown variable; did you mean OTEL_SERVICE_NAME?"
        in (done.stdout)
    )
    assert "BAD  endpoint: OTEL_TRACES_EXPORTER says where spans go: nowhere" in (
        done.stdout
    )
    assert "OTEL" not in done.stderr


def test_no_span_is_said_to_arrive_if_none_was_sent():
    done = doctor(OTEL_TRACES_EXPORTER="console")

    assert done.returncode == 0
    assert re.search("spans go to +console\n", done.stdout)
    assert "All is well" not in done.stdout


@pytest.mark.parametrize(("sampler", "code"), [("always_off", 3), ("traceidratio", 0)])
def test_a_sampler_that_drops_every_trace_is_pointed_out(sampler, code):
    done = doctor(
        OTEL_TRACES_EXPORTER="console",
        OTEL_TRACES_SAMPLER=sampler,
        OTEL_TRACES_SAMPLER_ARG="0.0001",
    )

    assert done.returncode == code
    assert ("BAD  sampling: OTEL_TRACES_SAMPLER" in done.stdout) == bool(code)
