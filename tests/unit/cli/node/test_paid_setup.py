"""The chain, the sampling rate and the account of ``node init`` and ``node join``."""

import json

import pytest

from zerostate.cli.main import main
from zerostate.evidence.identity import Identity
from zerostate.node.config import NodeConfig
from zerostate.node.group import joining
from zerostate.node.group.invite import Invite
from zerostate.node.group.roster import Roster
from zerostate.payment.keys.key_file import read_key_info

CONTRACT = "0x" + "aB" * 20
SECRET = "0123456789abcdef0123456789abcdef"
REMOTE = "203.0.113.77"
"""A documentation address, which this host does not have. Nothing is sent to it."""


@pytest.fixture(autouse=True)
def directory(tmp_path_factory, monkeypatch):
    directory = tmp_path_factory.mktemp("p")
    monkeypatch.chdir(directory)
    return directory


def init(url, *options):
    chain = ("--chain", url, "--contract", CONTRACT)
    return main(["node", "init", "--node", "owner", *chain, *options])


@pytest.fixture
def join(directory, monkeypatch):
    """Return a function that joins with the roster of the owner's configuration."""

    def run(*options, owner_host=REMOTE):
        config = NodeConfig.load(directory / "owner/node.toml")
        owner, endpoint = config.group, f"/ip4/{owner_host}/tcp/1"
        sent = Roster(owner=owner, **dict(config.group_settings)).to_wire()
        assert SECRET.encode() not in sent

        async def join_group(*_arguments):
            return f"{endpoint}/p2p/{owner}", Roster.from_wire(sent, owner)

        monkeypatch.setattr(joining, "join_group", join_group)
        invite = Invite(Identity.generate(), owner, (endpoint,), 0).encode()
        return main(["node", "join", invite, "--node", "member", *options])

    return run


def test_member_adopts_the_chain_and_sampling_rate(directory, join, capsys):
    init(" rpc.example.org ", "--chain-id", "5", "--sampling-rate", "0.25", "--json")
    printed = {"owner": json.loads(capsys.readouterr().out)}
    join("--json")
    printed["member"] = json.loads(capsys.readouterr().out)

    for name, result in printed.items():
        config = NodeConfig.load(directory / name / "node.toml")
        payment = config.payment_config
        assert (config.sampling_rate, payment.chain_id) == (0.25, 5)
        assert payment.contract == CONTRACT.lower()
        assert payment.chain.url == "https://rpc.example.org"
        assert payment.chain.confirmations == 12
        assert result["account"] == read_key_info(directory / name).address


@pytest.mark.parametrize(
    "url",
    [
        f"https://rpc.example.org/v3/{SECRET}",
        f"https://rpc.example.org?key={SECRET}",
        f"https://ann:{SECRET}@rpc.example.org",
        f"https://{SECRET}.rpc.example.org",
    ],
)
@pytest.mark.threat("chain-key")
def test_url_that_may_contain_a_key_is_not_shared(directory, join, capsys, url):
    init(url, "--chain-id", "5")

    assert join(owner_host="127.0.0.1") == 2
    assert join("--chain", "https://own.example.org/key") == 0

    printed = "".join(capsys.readouterr())
    assert "may contain an API key" in printed
    assert SECRET not in printed
    chain = NodeConfig.load(directory / "member/node.toml").chain
    assert (chain["url"], chain["chain_id"]) == ("https://own.example.org/key", 5)


@pytest.mark.parametrize("url", ["localhost:1", "http://[::1]:1", "0.0.0.0:1"])
def test_loopback_url_is_used_only_on_the_owners_host(directory, join, capsys, url):
    init(url)

    assert join() == 2
    assert "works only on its own host" in capsys.readouterr().err
    assert join(owner_host="127.0.0.1") == 0
    assert NodeConfig.load(directory / "member/node.toml").chain["confirmations"] == 1


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ("--chain localhost:1", "--contract: required"),
        (f"--contract {CONTRACT}", "--chain: required"),
        ("--chain localhost:1 --contract 0x12", "--contract: must be"),
        (f"--chain rpc.example.org --contract {CONTRACT}", "--chain-id: required"),
        (f"--chain wss://rpc.example.org/{SECRET}", "--chain: must be an http"),
        (f"--chain https://rpc.example.org:{SECRET}", "--chain: must be an http"),
        ("--chain localhost:1 --no-payment", "--no-payment"),
    ],
)
def test_invalid_chain_option_is_named(directory, capsys, options, problem):
    assert main(["node", "init", "--node", "owner", *options.split()]) == 2

    errors = capsys.readouterr().err
    assert problem in errors
    assert SECRET not in errors
    assert not (directory / "owner").exists()


def test_key_is_encrypted_with_the_passphrase_and_retained(directory, monkeypatch):
    monkeypatch.setenv("ZEROSTATE_PAYMENT_PASSPHRASE", "a long passphrase")
    init("localhost:1")
    first = read_key_info(directory / "owner")
    monkeypatch.delenv("ZEROSTATE_PAYMENT_PASSPHRASE")
    (directory / "owner/node.toml").unlink()

    assert init("localhost:1") == 0
    assert first.is_encrypted
    assert read_key_info(directory / "owner") == first
