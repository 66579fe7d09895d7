"""What a user is told when a token lacks the permission for a task."""

import httpx
import pytest
from starlette.responses import PlainTextResponse

from zerostate.cli.main import main
from zerostate.cli.query import QueryClient
from zerostate.stack.access.token_file import add_token
from zerostate.stack.access.tokens import TOKENS_FILE, Tokens
from zerostate.stack.ui import AccessGuard

URL = ["--url", "http://127.0.0.1:1"]


@pytest.mark.parametrize("permission", ["write", "delete"])
async def test_sign_in_can_be_repeated_after_a_token_that_cannot_read(
    tmp_path, permission
):
    wrong = add_token(tmp_path, "wrong", [permission])
    right = add_token(tmp_path, "right", ["read"])
    tokens = Tokens(tmp_path / TOKENS_FILE)
    guard = AccessGuard(PlainTextResponse("data"), host="127.0.0.1", tokens=tokens)
    async with httpx.AsyncClient(
        transport=httpx.ASGITransport(guard),
        base_url="http://a.test",
        headers={"accept": "text/html"},
        follow_redirects=True,
    ) as browser:
        page = await browser.post("/", data={"token": wrong})
        assert "lacks the read permission" in page.text
        assert "<form" in page.text
        assert not browser.cookies
        assert (await browser.post("/", data={"token": right})).text == "data"


@pytest.fixture
def requests(monkeypatch):
    """The bodies of the CLI's requests, all of which get a 401."""
    bodies = []

    async def get(_self, _path, _params, _max_bytes, _timeout_s, content, **_options):
        bodies.append(content)
        return 401, b"<html>401 Authorization Required</html>"

    monkeypatch.setattr(QueryClient, "_get", get)
    return bodies


@pytest.mark.usefixtures("requests")
@pytest.mark.parametrize(
    ("command", "remedy"),
    [
        (["trace", "delete", "{}", "--yes"], "add NAME --delete"),
        (["logs", "--delete", "ann", "--yes"], "add NAME --delete"),
        (["logs", "ann"], "add NAME --read"),
        (["trace", "import", __file__], "--endpoint"),
    ],
)
def test_command_names_the_remedy(capsys, command, remedy):
    assert main([*command, *URL]) == 2
    assert remedy in capsys.readouterr().err


def test_until_accepts_a_date(requests):
    main(["trace", "delete", "{}", "--until", "2026-01-31", "--dry-run", *URL])
    assert '"end": "2026-01-31T00:00:00Z"' in requests[0]
