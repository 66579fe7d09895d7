"""Recording a test suite twice, and comparing the runs."""

import json
import os
import subprocess
import sys
import unittest

import pytest
from django.test.runner import RemoteTestResult

from zerostate.cli.main import main
from zerostate.telemetry.program import unittest_spans

pytestmark = pytest.mark.e2e

SHOP = """\
from opentelemetry import trace

def query(table, count):
    for _ in range(count):
        attributes = {"db.statement": f"SELECT name FROM {table} WHERE id = ?"}
        tracer = trace.get_tracer("shop")
        tracer.start_span("SELECT", kind=trace.SpanKind.CLIENT, attributes=attributes).end()
"""

SUITE = """\
import os, unittest
from opentelemetry import trace
from shop import query

if "SDK" in os.environ:
    from opentelemetry.sdk.trace import TracerProvider
    trace.set_tracer_provider(TracerProvider())

COUNT = int(os.environ["COUNT"])

class Books(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        query("fixture", COUNT)

    def test_list(self):
        query("author", COUNT)

    def test_same(self):
        query("book", 1)

    def test_fails_later(self):
        assert COUNT == 1, "too many"

    def test_skipped_at_first(self):
        query("book", COUNT)
        if COUNT == 1:
            self.skipTest("not yet")

class Orders(unittest.IsolatedAsyncioTestCase):
    async def test_async(self):
        query("orders", COUNT)
"""

PYTEST = ["-m", "pytest", "-p", "zerostate.pytest_plugin"]
RUN = ["-m", "zerostate.run", "--output", "{}"]


@pytest.mark.parametrize(
    ("arguments", "variables"),
    [
        pytest.param([*PYTEST, "--zerostate-output", "{}"], {}, id="plugin"),
        pytest.param(
            [*PYTEST, "--zerostate-output", "{}"],
            {"SDK": "1"},
            id="own provider",
            marks=pytest.mark.slow,
        ),
        pytest.param([*RUN, "-m", "unittest"], {}, id="unittest"),
        pytest.param([*RUN, *PYTEST], {}, id="run pytest", marks=pytest.mark.slow),
    ],
)
def test_diff_names_the_tests_that_changed(tmp_path, capfd, arguments, variables):
    (tmp_path / "test_shop.py").write_text(SUITE)
    (tmp_path / "shop.py").write_text(SHOP)
    environ = {
        k: v for k, v in os.environ.items() if not k.startswith(("OTEL_", "PYTEST_"))
    }
    environ["OTEL_PYTHON_DISABLED_INSTRUMENTATIONS"] = "*"
    environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    for count in "12":
        result = subprocess.run(
            [sys.executable, *(word.format(f"{count}.jsonl") for word in arguments)],
            cwd=tmp_path,
            env=environ | variables | {"COUNT": count},
            capture_output=True,
            check=False,
        )
        assert result.returncode == int(count) - 1, result
    files = [str(tmp_path / f"{count}.jsonl") for count in "12"]
    assert main(["diff", *files, "--check", "--json"]) == 1
    report = json.loads(capfd.readouterr().out)
    regressions = {
        each["name"].rpartition("test_")[2]: [change["kind"], change["location"]]
        for each in report["operations"]
        for change in each["changes"]
        if change["is_regression"]
    }
    assert regressions.pop("list") == ["multiplied_call", "shop.py:7 in query"]
    assert regressions.pop("async")[0] == "multiplied_call"
    assert regressions.pop("fails_later")[0] == "new_error"
    assert not regressions
    assert "too many" in report["causes"][0]["detail"]
    assert (report["compared"], len(report["added"])) == (4, 1)


def test_outcomes_of_a_worker_of_the_parallel_django_runner_are_counted():
    class Skipped(unittest.TestCase):
        def runTest(self):  # noqa: N802  # unittest's default name
            self.skipTest("not yet")

    result = RemoteTestResult()
    Skipped().run(result)
    assert unittest_spans._outcome_counts(result) == (0, 1)


def test_existing_output_outside_the_project_does_not_replace_its_configuration(
    tmp_path,
):
    project, output = tmp_path / "project", tmp_path / "out" / "run.jsonl"
    project.mkdir()
    (project / "pytest.ini").write_text("[pytest]\n")
    (project / "test_a.py").write_text(
        "def test(pytestconfig):\n"  # xdist passes these arguments to its workers
        "    assert pytestconfig.invocation_params.args[-1].startswith('--zerostate-output=')\n"
    )
    environ = {
        k: v for k, v in os.environ.items() if not k.startswith(("OTEL_", "PYTEST_"))
    }
    environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    command = [sys.executable, *PYTEST, "--zerostate-output", output]

    first, second = (
        subprocess.run(
            command, cwd=project, env=environ, capture_output=True, check=False
        )
        for _ in range(2)
    )

    assert first.returncode == 0, first.stdout
    assert f"write --zerostate-output={output}" in second.stderr.decode()


def test_baseline_without_an_instrumentation_is_not_a_regression(
    tmp_path, monkeypatch, capsys
):
    monkeypatch.chdir(tmp_path)
    query = "import sqlite3; sqlite3.connect('').execute('SELECT * FROM sqlite_master')"
    for name, source, disabled in (
        ("untraced", query, "sqlite3"),
        ("without", "", ""),
        ("after", query, ""),
    ):
        (tmp_path / "job.py").write_text(source)
        environ = os.environ | {"OTEL_PYTHON_DISABLED_INSTRUMENTATIONS": disabled}
        command = [sys.executable, "-m", "zerostate.run", "--output", name, "job.py"]
        subprocess.run(command, env=environ, check=True)
    # Earlier versions did not list their instrumentations in the first line.
    _, *spans = (tmp_path / "untraced").read_text().splitlines()
    (tmp_path / "released").write_text("\n".join(spans))

    for baseline in ("untraced", "released"):
        assert main(["diff", baseline, "after", "--check"]) == 2
        message = " ".join(capsys.readouterr().err.split())
        assert f"{baseline} has no sign of the instrumentation of sqlite3" in message
    assert main(["diff", "without", "after", "--check"]) == 1
    assert main(["diff", "after", "untraced", "--check"]) == 0
