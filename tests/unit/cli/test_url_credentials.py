"""Tests that the credentials in a stack's URL are sent, but never printed."""

import asyncio
import traceback

import pytest

from zerostate.cli.query import open_query
from zerostate.cli.run.launcher import find_receiver
from zerostate.errors import ConfigError


def _open(url):
    async def run():
        async with open_query(url):
            pass

    asyncio.run(run())


@pytest.mark.parametrize("connect", [_open, find_receiver])
def test_traceback_for_an_unescaped_password_omits_it(connect):
    url = "http://ann:secret/1@stack.invalid"

    with pytest.raises(ConfigError) as raised:
        connect(url)

    assert "secret" not in "".join(traceback.format_exception(raised.value))
