"""Where a module that is tried out is compiled to."""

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
def test_compiled_modules_are_in_the_users_cache(environ, directory):
    found = module_cache_dir(environ)
    assert (None if found is None else str(found)) == directory
