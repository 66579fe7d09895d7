"""Messages of ``zerostate run`` about libraries that it does not trace."""

import re
from contextlib import nullcontext

import pytest

from e2e.test_run_transparency import run
from zerostate.telemetry.program.advice import Advisor, extra_command

pytestmark = pytest.mark.e2e


def test_only_installed_libraries_are_reported_as_not_traced(tmp_path):
    metadata = "Name: shelf\nVersion: 1\n" + "".join(
        f'Requires-Dist: {name}>=1; extra == "instruments-any"\n'
        for name in ("pytest", "aioshelf", "shelf")
    )
    files = {
        "job.py": "import shelf, pika, pymemcache, openai",
        "pika.py": "",
        "pymemcache/settings.conf": "",
        "lib/openai/__init__.py": "",
        "lib/shelf/__init__.py": "",
        "lib/tracing.py": "raise ModuleNotFoundError('it must be installed')",
        "lib/shelf-1.dist-info/METADATA": metadata,
        "lib/shelf-1.dist-info/entry_points.txt": "[opentelemetry_instrumentor]\n"
        "shelf = tracing:Instrumentor\naioshelf = tracing:AsyncInstrumentor",
    }
    done = run(tmp_path, files, PYTHONPATH="lib")

    assert re.findall(r"(\w+) is not traced", done.stderr) == ["shelf", "openai"]


@pytest.mark.parametrize(
    ("version", "drivers", "expected"),
    [
        ("2.0.1", "sqlite3", []),
        ("2.0.1", "pyodbc", ["opentelemetry-instrumentation-sqlalchemy"]),
        ("99.0", "pyodbc", []),
    ],
)
def test_package_is_advised_only_if_it_adds_spans_and_supports_the_version(
    version, drivers, expected, tmp_path
):
    files = {
        # A child must not repeat the advice.
        "job.py": f"""
import subprocess, sys, sqlalchemy, {drivers}
subprocess.run([sys.executable, "-c", "import {drivers}"])
""",
        "lib/pyodbc.py": "",
        "lib/sqlalchemy/__init__.py": "",
        f"lib/sqlalchemy-{version}.dist-info/METADATA": f"Version: {version}",
    }
    done = run(tmp_path, files, PYTHONPATH=str(tmp_path / "lib"))

    assert done.returncode == 0
    assert re.findall(r"pip install (\S+)", done.stderr) == expected


def test_extra_is_advised_once_for_all_of_its_libraries():
    notes = []
    advisor = Advisor({"django"}, notes.append, nullcontext)
    for module in ("django", "pymongo", "flask", "redis"):
        advisor.find_spec(module)

    assert notes == [f"flask is not traced; run: {extra_command()}"]


def test_tree_includes_the_spans_of_the_programs_own_tracer(tmp_path):
    source = """
from zerostate import TelemetryConfig, init_tracer
with init_tracer(TelemetryConfig(service_name="shop")) as telemetry:
    telemetry.get_tracer("shop").start_span("checkout").end()
"""
    done = run(tmp_path, {"job.py": source})

    assert "└─ checkout" in done.stderr
    assert "4318" not in done.stderr
