"""Basic authentication of receivers."""

import base64
import sys

import pytest

from zerostate.stack.pipelines.extensions.htpasswd import (
    HtpasswdAuthenticator,
    HtpasswdSettings,
)
from zerostate.units import NS_PER_S

PASSWORD = "sécret pass phrase 123"
# From `openssl passwd`, `openssl sha1` and PyCryptodome.
APR1 = "$apr1$abcdefgh$Dx5DP3CIW8uZLdWZsltX6/"
PORTABLE = [
    PASSWORD,
    APR1,
    "$1$ab$0htrMTGG7jqfWu820luUG1",
    "{SHA}bPHqPAKxkgOpX1ec/Wav8boRaOI=",
]
LIBCRYPT = [
    "$5$ab$NZlOQc1srNYOMEZ2TM1gtDtsA/K9HpN39qtIvc10op1",
    "$2y$04$deay.o7.cilHGyNYqHBFlOCzGovkANlfG7gQ16ft6Z3yfgv6CCG0u",
]


class SteppingClock:
    """A clock that advances by `step_ns` on every reading."""

    def __init__(self, step_ns):
        self.now_ns, self.step_ns = 0, step_ns

    def monotonic_ns(self):
        self.now_ns += self.step_ns
        return self.now_ns


def status(gate, credentials):
    header = f"Basic {base64.b64encode(credentials.encode()).decode()}"
    denial = gate.deny({"authorization": header})
    return denial.http_status if denial else 200


@pytest.mark.parametrize("entry", PORTABLE + LIBCRYPT * (sys.platform == "linux"))
def test_only_the_correct_password_is_accepted(entry) -> None:
    gate = HtpasswdAuthenticator(
        HtpasswdSettings(inline=f"u:{entry}"), SteppingClock(0)
    )
    wrong = ["u:", "u:x", f"u:{PASSWORD}\0", f"v:{PASSWORD}", ""]
    wrong += [f"u:{entry}"] * (entry != PASSWORD)
    for _ in range(2):
        assert {status(gate, credentials) for credentials in wrong} == {401}
        assert status(gate, f"u:{PASSWORD}") == 200


@pytest.mark.parametrize("header", ["", "Basic", "Basic é", "Bearer dTpw"])
def test_malformed_header_is_rejected(header) -> None:
    gate = HtpasswdAuthenticator(HtpasswdSettings(inline="u:p"))
    assert gate.deny({"authorization": header}).http_status == 401


@pytest.mark.parametrize("inline", ["u", "u:", ":p", "u:$2y$99$x", "u:{SHA}?"])
def test_invalid_entry_is_reported_by_line(inline) -> None:
    with pytest.raises(ValueError, match="inline, line 2"):
        HtpasswdSettings(inline=f"# users\n{inline}")


def test_wrong_password_delays_only_users_that_are_not_yet_verified() -> None:
    clock = SteppingClock(1)
    inline = f"u:{APR1}\nv:{PORTABLE[2]}"
    gate = HtpasswdAuthenticator(HtpasswdSettings(inline=inline), clock)
    attempts = [f"u:{PASSWORD}", "v:x", f"v:{PASSWORD}", f"u:{PASSWORD}"]
    assert [status(gate, attempt) for attempt in attempts] == [200, 401, 503, 200]
    clock.now_ns += 100
    assert status(gate, f"v:{PASSWORD}") == 200


def test_user_removed_from_the_file_is_rejected(tmp_path) -> None:
    path = tmp_path / "users"
    path.write_text(f"u:{APR1}\n")
    settings = HtpasswdSettings(str(path))
    gate = HtpasswdAuthenticator(settings, SteppingClock(NS_PER_S))
    assert status(gate, f"u:{PASSWORD}") == 200
    path.write_text("")
    assert status(gate, f"u:{PASSWORD}") == 401
