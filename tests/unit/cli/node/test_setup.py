"""The configuration that ``node init`` writes, and the default node; no node is started."""

import io
import os

import pytest

from zerostate.cli.main import main
from zerostate.cli.node.setup import peer_options
from zerostate.errors import ConfigError
from zerostate.evidence.identity import Identity
from zerostate.jobs.node_lookup import config_file, default_node, node_paths
from zerostate.node.config import NodeConfig
from zerostate.node.group import joining
from zerostate.node.group.invite import Invite
from zerostate.node.group.roster import Roster
from zerostate.node.group.template import member_config
from zerostate.node.storage.identity import load_or_create


@pytest.fixture(autouse=True)
def directory(tmp_path_factory, monkeypatch):
    home = tmp_path_factory.mktemp("h")
    monkeypatch.setenv("XDG_DATA_HOME", str(home))
    monkeypatch.delenv("ZEROSTATE_NODE", raising=False)
    return home / "zerostate-node"


def test_init_writes_owner_configuration_that_becomes_the_default(directory):
    name = 'Zo\u00eb\'s "hub" \\ \U0001f680'
    options = ["--name", name, "--no-payment", "--announce", "[2001:db8::1]:80"]

    assert main(["node", "init", *options]) == 0

    config = NodeConfig.load(config_file(None))
    assert (config.service_name, config.payment) == (name, False)
    assert config.group == load_or_create(directory / "identity.key").peer_id
    assert config.announce == ("/ip6/2001:db8::1/tcp/80",)
    assert config.listen == ("/ip4/0.0.0.0/tcp/4101", "/ip6/::/tcp/4101")
    assert config.relay_service
    assert node_paths(None).data_dir == config.data_dir == directory


def test_init_does_not_overwrite_a_configuration(directory, capsys):
    main(["node", "init"])
    before = (directory / "node.toml").read_bytes()

    assert main(["node", "init", "--workers", "0"]) == 2

    assert "already exists" in capsys.readouterr().err
    assert (directory / "node.toml").read_bytes() == before


@pytest.mark.parametrize(
    "arguments", [["init", "--workers", "999"], ["init", "--name", " "], ["join", "x"]]
)
def test_invalid_option_leaves_no_configuration(arguments):
    assert main(["node", *arguments]) == 2

    with pytest.raises(ConfigError, match="zerostate node init"):
        config_file(None)


def test_directory_selects_the_passphrase_file_of_its_configuration(directory):
    main(["node", "init"])
    path = directory / "node.toml"
    path.write_text('payment_passphrase_file = "/secret"\n' + path.read_text())

    assert str(node_paths(directory).passphrase_file) == "/secret"


def test_moved_directory_does_not_start_with_a_new_identity(directory):
    main(["node", "init"])
    moved = directory.rename(directory.with_name("moved"))

    with pytest.raises(ConfigError, match="moved or copied"):
        config_file(moved)


def test_home_is_expanded_in_the_node_variable(directory, monkeypatch):
    monkeypatch.setenv("HOME", str(directory.parent))
    monkeypatch.setenv("ZEROSTATE_NODE", "~/node")

    assert default_node() == directory.parent / "node"


def test_invite_from_a_terminal_ends_at_the_newline(monkeypatch):
    terminal = io.StringIO("invalid\nnot typed yet")
    terminal.isatty = lambda: True
    monkeypatch.setattr("sys.stdin", terminal)

    assert main(["node", "join", "-"]) == 2
    assert terminal.read() == "not typed yet"


@pytest.mark.parametrize(
    ("url", "endpoint", "expected"),
    [
        ("", "", "http://127.0.0.1:16686"),
        ("", "http://stack.example:4318", None),
        ("https://ui.example", "http://stack.example:4318", "https://ui.example"),
        ("https://ann:secret@ui.example/zs?token=secret", "", "https://ui.example/zs"),
    ],
)
@pytest.mark.parametrize("variable", ["ENDPOINT", "TRACES_ENDPOINT"])
def test_init_links_to_the_stack_if_it_is_known(
    monkeypatch, variable, url, endpoint, expected
):
    monkeypatch.setenv("ZEROSTATE_URL", url)
    monkeypatch.setenv(f"OTEL_EXPORTER_OTLP_{variable}", endpoint)

    main(["node", "init"])

    assert NodeConfig.load(config_file(None)).jaeger_ui == expected


@pytest.mark.parametrize(
    ("host", "code", "endpoint"),
    [
        ("hub.example", 0, "/dns4/hub.example/tcp/5000"),
        ("192.0.2.2:6000", 0, "/ip4/192.0.2.2/tcp/6000"),
        ("/ip4/192.0.2.2/tcp/6000/p2p/{owner} ", 0, "/ip4/192.0.2.2/tcp/6000"),
        ("/ip4/192.0.2.2/tcp/6000/p2p/{other}", 2, "/ip4/192.0.2.1/tcp/5000"),
        ('a"b', 2, "/ip4/192.0.2.1/tcp/5000"),
    ],
)
def test_follow_changes_only_the_address_of_the_owner(directory, host, code, endpoint):
    owner, path = Identity.generate().peer_id, directory / "node.toml"
    options = peer_options(None, "bob", None, (), 1, None, mdns=False)
    directory.mkdir()
    path.write_text(
        member_config(options, owner, f"/ip4/192.0.2.1/tcp/5000/p2p/{owner}")
    )
    path.chmod(0o640)
    user_id = os.geteuid() or 1000
    os.chown(path, user_id, -1)
    host = host.format(owner=owner, other=Identity.generate().peer_id)

    assert main(["node", "follow", host]) == code

    assert (path.stat().st_uid, path.stat().st_mode & 0o777) == (user_id, 0o640)
    assert path.read_text() == member_config(options, owner, f"{endpoint}/p2p/{owner}")


def test_follow_is_rejected_on_the_owner(capsys):
    main(["node", "init"])

    assert main(["node", "follow", "hub.example"]) == 2
    assert "on a member" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("options", "expected"), [(["--otlp-endpoint", "127.0.0.1:1"], "ours"), ([], None)]
)
def test_join_copies_the_owners_backend_name_if_it_has_an_endpoint(
    monkeypatch, options, expected
):
    owner, endpoint = Identity.generate().peer_id, "/ip4/127.0.0.1/tcp/1"
    sent = Roster(owner=owner, trace_backend="ours").to_wire()

    async def join_group(*_arguments):
        return f"{endpoint}/p2p/{owner}", Roster.from_wire(sent, owner)

    monkeypatch.setattr(joining, "join_group", join_group)
    invite = Invite(Identity.generate(), owner, (endpoint,), 0)

    assert main(["node", "join", invite.encode(), *options]) == 0
    assert NodeConfig.load(config_file(None)).trace_backend == expected
