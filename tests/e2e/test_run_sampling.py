"""A sampling rate under ``zerostate run``."""

import re

import pytest

from e2e.test_run_jobs import LOOP, TASKS
from e2e.test_run_transparency import run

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
