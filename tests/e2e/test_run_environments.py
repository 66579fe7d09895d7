"""What ``zerostate run`` supplies to an environment that lacks the instrumentations."""

import re
import shutil
import venv
from importlib import metadata
from pathlib import Path

import pytest

import zerostate
from e2e.test_run_transparency import run
from kit.systems import IS_WINDOWS

pytestmark = pytest.mark.e2e

QUERY = "import sqlite3; sqlite3.connect(':memory:').execute('SELECT 1')\n"


@pytest.fixture
def packages(tmp_path):
    """Return the ``site-packages`` of the new environment ``env``."""
    venv.create(tmp_path / "env", symlinks=not IS_WINDOWS)
    (directory,) = (tmp_path / "env").rglob("site-packages")
    return directory


def copy_distributions(target, *names):
    for name in names:
        for file in metadata.files(name):
            if file.suffix != ".pyc":
                (target / file).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(file.locate(), target / file)


def test_program_keeps_its_own_release_of_opentelemetry(packages, tmp_path):
    copy_distributions(packages, "opentelemetry-api")
    (api,) = packages.glob("opentelemetry_api-*")
    api.rename(packages / "opentelemetry_api-1.2.0.dist-info")
    modules = ("semconv/__init__", "instrumentation/utils", "instrumentation/dbapi")
    files = {packages / f"opentelemetry/{name}.py": "MINE = 1" for name in modules}
    source = f"""
from opentelemetry.instrumentation import dbapi
{QUERY}
import opentelemetry.semconv
from opentelemetry.instrumentation import dbapi as again, utils
print(again is dbapi, dbapi.MINE, utils.MINE, opentelemetry.semconv.MINE)
"""
    done = run(tmp_path, files | {"job.py": source}, VIRTUAL_ENV=str(tmp_path / "env"))

    assert done.stdout == "True 1 1 1\n"
    assert re.search(r"2 spans\njob.py .*\n└─ SELECT", done.stderr), done.stderr


@pytest.mark.parametrize("name", ["typing_extensions", "wrapt"])
def test_program_keeps_a_dependency_that_is_too_old_for_the_tracer(
    name, packages, tmp_path
):
    (packages / f"{name}-1.0.0.dist-info").mkdir()
    # The last import is of a module that the tracer has not loaded.
    source = f"""
import {name} as first
{QUERY}
import opentelemetry.sdk.trace, {name} as second
print(first is second, second.MINE)
"""
    files = {packages / f"{name}.py": "MINE = 1", "job.py": source}
    done = run(tmp_path, files, VIRTUAL_ENV=str(tmp_path / "env"))

    assert done.stdout == "True 1\n"
    assert re.search(r"2 spans\njob.py .*\n└─ SELECT", done.stderr), done.stderr


@pytest.mark.skipif(IS_WINDOWS, reason="the command is an executable there")
def test_environment_with_only_the_library_gets_the_instrumentations(
    packages, tmp_path
):
    copy_distributions(packages, "opentelemetry-api", "typing-extensions")
    (packages / "zerostate").symlink_to(Path(zerostate.__file__).parent)
    (tmp_path / "env/bin/zerostate").touch(0o755)
    source = f"{QUERY}import zerostate; print(zerostate.__file__)"
    done = run(tmp_path, {"job.py": source}, VIRTUAL_ENV=str(tmp_path / "env"))

    assert done.stdout.startswith(str(packages))
    assert re.search(r"2 spans\njob.py .*\n└─ SELECT", done.stderr), done.stderr


def test_program_without_known_libraries_loads_no_instrumentation(packages, tmp_path):
    source = (
        "import sys; print([name for name in sys.modules if 'instrumentation.' in name"
        " and name.endswith('.package')], 'packaging' in sys.modules)"
    )
    # These two are not in the extra, but installed for other tests.
    done = run(
        tmp_path,
        {"job.py": source},
        VIRTUAL_ENV=str(tmp_path / "env"),
        OTEL_PYTHON_DISABLED_INSTRUMENTATIONS="logging,aiobotocore",
    )

    assert done.stdout == "[] False\n"


INSTALLED = """import runpy, sqlite3, sys
from opentelemetry import trace
def query():
    sqlite3.connect(":memory:").execute("SELECT 1")
def main():
    print(trace.get_tracer_provider().resource_attributes["service.version"])
    query()
    runpy.run_path("plugins/audit.py")
"""
SCRIPT = "env/Scripts/shop" if IS_WINDOWS else "env/bin/shop"
COMMAND = "import sys\nfrom shop import main\nsys.exit(main())"


@pytest.mark.parametrize("program", [("-m", "shop"), ("python", SCRIPT)])
def test_launched_package_is_the_application_unless_it_runs_the_users_code(
    program, packages, tmp_path
):
    files = {
        packages / "shop/__init__.py": INSTALLED,
        packages / "shop/__main__.py": COMMAND,
        packages / "acme_shop-2.5.dist-info/METADATA": "Name: acme-shop",
        SCRIPT: COMMAND,
        "plugins/audit.py": "import shop; shop.query()",
    }
    environment = str(tmp_path / "env")
    done = run(
        tmp_path, files, "--output", "run.jsonl", *program, VIRTUAL_ENV=environment
    )

    assert done.stdout.split() == ["2.5"], done.stderr
    spans = (tmp_path / "run.jsonl").read_text()
    paths = re.findall(r'"code.file.path".*?"stringValue": ?"(.*?)"', spans)
    assert paths == ["shop/__init__.py", "plugins/audit.py"]


VERSIONS = """import os, subprocess, sys
from opentelemetry import trace
def main():
    resource = trace.get_tracer_provider().resource_attributes
    print(resource.get("service.version"), flush=True)
    if "IS_CHILD" not in os.environ:
        subprocess.run([sys.executable, "-m", "shop"], env={**os.environ, "IS_CHILD": "1"})
"""


@pytest.mark.parametrize(
    ("arguments", "project", "version"),
    [
        ("run dash.py", {"dash.py": ""}, None),
        ("--app=jobs/nightly.py:main", {}, None),
        ("worker.Settings", {"worker.py": ""}, None),
        ("worker", {"worker.py": ""}, None),
        ("jobs.nightly:main", {"jobs/nightly.py": ""}, None),
        ("orders.worker.Settings", {}, None),
        ("crawl", {"news/__init__.py": "", "news/items.py": "import shop"}, None),
        ("", {"shopfile.py": "import os\nfrom shop.tasks import task"}, None),
        ("serve orders.db", {"orders.db": "", "backup.py": "import shopping"}, "2.5"),
        ("orders data data.new shop.admin:app", {"data/rows.csv": ""}, "2.5"),
        ("", {"src/shop/__init__.py": "", "conftest.py": "import shop"}, "2.5"),
    ],
)
def test_launched_package_gives_its_version_unless_it_is_a_framework(
    arguments, project, version, packages, tmp_path
):
    files = {
        packages / "shop/__init__.py": VERSIONS,
        packages / "shop/__main__.py": COMMAND,
        packages / "shop-2.5.dist-info/METADATA": "Name: shop",
        packages / "orders/__init__.py": "",
        SCRIPT: COMMAND,
        **project,
    }
    command = ("--tree", "python", SCRIPT, *arguments.split())
    done = run(tmp_path, files, *command, VIRTUAL_ENV=str(tmp_path / "env"))

    assert done.stdout.split() == [str(version)] * 2, done.stderr
