"""Location of the module cache of ``zerostate task try``."""

import pytest

from zerostate.cli.task.local_run import module_cache_dir


@pytest.mark.parametrize(
    ("environ", "directory"),
    [
        ({"HOME": "/home/me"}, "/home/me/.cache/zerostate/modules"),
        ({"HOME": "/home/me", "XDG_CACHE_HOME": "/tmp/c"}, "/tmp/c/zerostate/modules"),
        (
            {"HOME": "/home/me", "XDG_CACHE_HOME": "c"},
            "/home/me/.cache/zerostate/modules",
        ),
        ({}, None),
    ],
)
def test_module_cache_follows_xdg_specification(environ, directory):
    path = module_cache_dir(environ)
    assert (None if path is None else str(path)) == directory
