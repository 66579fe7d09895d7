"""Canaries: the pinned releases have the private names that ZeroState patches or reads."""

import re
import shutil

import pytest

from interop.run.environments import HERE, ZEROSTATE, install, run_in
from zerostate.telemetry.runtime.private_patches import PATCHES, STANDARD_LIBRARY

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

# The launcher supplies OpenTelemetry, so these environments pin only the libraries.
INSTRUMENTED = {"asyncpg": "drivers", "grpc": "advised", "redis": "workers"}
PREFERRED = ("frameworks", "workers", "drivers", "advised", "earlier", "servers")

SLOW_JOB = """
import sys, time, anyio, trio
from opentelemetry import trace

def search_index():
    time.sleep(1)

async def main(to_thread):
    with trace.get_tracer("notes").start_as_current_span("search"):
        await to_thread.run_sync(search_index)

library, backend = sys.argv[1:]
anyio.run(main, sys.modules[library].to_thread, backend=backend)
"""


def environment_of(module):
    """Return the name of a pin file with a release to which the entry applies."""
    versions = PATCHES[module].versions
    if module.startswith("opentelemetry."):
        found = filter(None, map(INSTRUMENTED.get, module.split(".")))
        return next(found, "frameworks")
    for name in (*PREFERRED, *sorted(path.stem for path in HERE.glob("*.txt"))):
        pins = (HERE / f"{name}.txt").read_text()
        pin = re.search(rf"^{versions.package}==(\S+)", pins, re.MULTILINE)
        if pin and versions.includes(pin[1]):
            return name
    return "unpinned"


ENVIRONMENTS = {
    module: environment_of(module)
    for module, patch in PATCHES.items()
    if patch.versions is not STANDARD_LIBRARY
}


@pytest.mark.parametrize("environment", sorted({*ENVIRONMENTS.values()}))
def test_each_patch_applies_to_the_pinned_release(environment, tmp_path):
    modules = [name for name, found in ENVIRONMENTS.items() if found == environment]
    assert environment != "unpinned", f"no pin file has a release for {modules}"
    shutil.copy(HERE / "canary.py", tmp_path)
    command = [ZEROSTATE, "run", "--tree", "canary.py", *modules]
    done = run_in(install(environment), tmp_path, command)

    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    ("library", "backend"), [("anyio", "asyncio"), ("anyio", "trio"), ("trio", "trio")]
)
def test_profile_has_the_slow_line_of_a_worker_thread(library, backend, tmp_path):
    (tmp_path / "notes.py").write_text(SLOW_JOB)
    command = [ZEROSTATE, "run", "--tree", "notes.py", library, backend]
    done = run_in(install("servers"), tmp_path, command)

    assert done.returncode == 0, done.stderr
    assert "time.sleep(1)" in done.stderr
    assert "telemetry:" not in done.stderr
