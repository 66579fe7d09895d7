"""Messages of ``zerostate run`` about libraries that it does not trace."""

import re

import pytest

from e2e.test_run_transparency import run

pytestmark = pytest.mark.e2e


def test_only_installed_libraries_are_reported_as_not_traced(tmp_path):
    metadata = "Name: shelf\nVersion: 1\n" + "".join(
        f'Requires-Dist: {name}>=1; extra == "instruments-any"\n'
        for name in ("pytest", "aioshelf", "shelf")
    )
    files = {
        "job.py": "import shelf, pika, pymongo, tornado",
        "pika.py": "",
        "pymongo/settings.conf": "",
        "lib/tornado/__init__.py": "",
        "lib/shelf/__init__.py": "",
        "lib/tracing.py": "raise ModuleNotFoundError('it must be installed')",
        "lib/shelf-1.dist-info/METADATA": metadata,
        "lib/shelf-1.dist-info/entry_points.txt": "[opentelemetry_instrumentor]\n"
        "shelf = tracing:Instrumentor\naioshelf = tracing:AsyncInstrumentor",
    }
    done = run(tmp_path, files, PYTHONPATH="lib")

    assert re.findall(r"(\w+) is not traced", done.stderr) == ["shelf", "tornado"]
