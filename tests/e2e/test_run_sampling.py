"""A sampling rate under ``zerostate run``, and at the end of a process."""

import re
import subprocess
import sys

import pytest

from e2e.test_run_jobs import LOOP, TASKS
from e2e.test_run_transparency import run
from kit.systems import needs_fork, needs_signals

pytestmark = pytest.mark.e2e

RARELY = {
    "OTEL_TRACES_SAMPLER": "parentbased_traceidratio",
    "OTEL_TRACES_SAMPLER_ARG": "1e-12",
}


@pytest.mark.parametrize(
    ("setting", "names"), [("true", ["job.charge", "SELECT"]), ("false", [])]
)
def test_only_the_failed_job_is_exported_with_its_query(tmp_path, setting, names):
    options = "--tree", "--no-root-span", "--job", "job:charge", "job.py"
    variables = RARELY | {"ZEROSTATE_SAMPLE_BY_OUTCOME": setting}

    done = run(tmp_path, {"job.py": TASKS + LOOP}, *options, **variables)

    assert (
        re.findall(r"^(?:└─ )?(\S+) +[\d.]+ .?s ", done.stderr, re.MULTILINE) == names
    )


def test_failed_script_prints_its_trace(tmp_path):
    done = run(tmp_path, {"job.py": "1 / 0"}, "--tree", "job.py", **RARELY)

    assert re.search(r"job\.py.*ERROR", done.stderr)


@needs_fork
def test_spans_that_end_before_exec_are_exported(tmp_path):
    source = """
import os, sqlite3, sys
sqlite3.connect(":memory:").execute("SELECT 1")
os.execv(sys.executable, [sys.executable, "-c", "pass"])
"""
    variables = RARELY | {"OTEL_TRACES_SAMPLER_ARG": "0.9999"}

    done = run(tmp_path, {"job.py": source}, "--tree", "job.py", **variables)

    assert "SELECT" in done.stderr


@needs_signals
@pytest.mark.parametrize("ending", ["", "signal.raise_signal(signal.SIGTERM)"])
def test_library_exports_held_spans_when_the_process_ends(ending):
    source = f"""
import signal, zerostate
from opentelemetry.trace import set_span_in_context
tracer = zerostate.init_tracer().get_tracer("shop")
request = tracer.start_span("request")
tracer.start_span("finished step", set_span_in_context(request)).end()
{ending}
"""
    variables = RARELY | {"OTEL_TRACES_EXPORTER": "otlp/stdout"}

    done = subprocess.run(
        [sys.executable, "-c", source], env=variables, capture_output=True, check=False
    )

    assert b"finished step" in done.stdout
