"""Canaries: the pinned releases have the private names that ZeroState patches."""

import pytest

from interop.run.environments import ZEROSTATE, install, run_in
from zerostate.telemetry.runtime.private_patches import PATCHES

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

ENVIRONMENTS = {
    "asyncpg": "drivers",
    "granian": "earlier",
    "grpc": "advised",
    **dict.fromkeys(("huey", "loguru", "rq", "structlog"), "workers"),
}

CHECK = """
import importlib, sys
from zerostate.telemetry.runtime.distributions import version_beside
from zerostate.telemetry.runtime.private_patches import PATCHES, obstacle
for name in sys.argv[1:]:
    module = importlib.import_module(name)
    assert version_beside(module, PATCHES[name].versions.package), name
    assert not obstacle(module), obstacle(module)
"""


def environment_of(module):
    return next(filter(None, map(ENVIRONMENTS.get, module.split("."))), "frameworks")


@pytest.mark.parametrize("environment", sorted({*map(environment_of, PATCHES)}))
def test_each_patch_applies_to_the_pinned_release(environment, tmp_path):
    (tmp_path / "check.py").write_text(CHECK)
    modules = [name for name in PATCHES if environment_of(name) == environment]
    command = [ZEROSTATE, "run", "--tree", "check.py", *modules]
    done = run_in(install(environment), tmp_path, command)

    assert done.returncode == 0, done.stderr
