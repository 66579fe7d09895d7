"""The validation of pasted addresses. Nothing here opens a connection."""

import pytest

from zerostate.errors import InvalidQueryError
from zerostate.stack.alerts.addresses import is_forbidden, pasted_destination

SLACK = "https://hooks.slack.com/services/T0/B0/s3cr3t"


@pytest.mark.parametrize(
    ("url", "kind"),
    [
        (SLACK, "slack"),
        ("https://discord.com/api/webhooks/1/s3cr3t", "discord"),
        (
            "https://canary.discordapp.com/api/v10/webhooks/1/s3cr3t?thread_id=2",
            "discord",
        ),
        ("https://prod-1.westus.logic.azure.com:443/workflows/a?sig=s3cr3t", "teams"),
        ("https://a.b.environment.api.powerplatform.com:443/a?sig=s3cr3t", "teams"),
        ("https://ntfy.sh/s3cr3t", "ntfy"),
    ],
)
@pytest.mark.parametrize("form", ["{}", " {}\r\n", '"{}"', "'<{}>'", "\u201c{}\u201d"])
def test_kind_is_detected_from_a_copied_address(url, kind, form):
    destination = pasted_destination(form.format(url))

    assert (destination.kind, destination.settings.url) == (kind, url)
    assert "s3cr3t" not in repr(destination) + destination.title + destination.host


def test_topic_of_ntfy_needs_no_scheme():
    assert pasted_destination("ntfy.sh/a").settings.url == "https://ntfy.sh/a"


@pytest.mark.threat("saved-address")
def test_reference_in_an_address_is_not_expanded(monkeypatch):
    monkeypatch.setenv("PASSWORD", "value")
    url = "http://chat.test/hooks/${env:PASSWORD}/${file:/etc/hostname}/$$"

    assert pasted_destination(url, "slack").endpoint == url


@pytest.mark.parametrize(
    ("text", "kind", "message"),
    [
        ("https://chat.test/s3cr3t", "", "cannot detect"),
        ("https://hooks.slack.com.example.test/s3cr3t", "", "cannot detect"),
        ("https://hooks.slack.com@chat.test/s3cr3t", "", "cannot detect"),
        ("https://notntfy.sh/s3cr3t", "", "cannot detect"),
        ("http://hooks.slack.com/services/s3cr3t", "", "https://"),
        ("https://discord.com/channels/1/s3cr3t", "", "Discord webhook"),
        ("https://ntfy.sh/?auth=s3cr3t", "", "/TOPIC"),
        ("https://chat.test/s3cr3t", "s3cr3t", "unknown kind"),
        ("https://chat.test/s3cr3t", "email", "unknown kind"),
        ("file:///s3cr3t", "slack", "expected one address"),
        ("ftp://chat.test/s3cr3t", "slack", "expected one address"),
        ("https://chat.test\\@other.test/s3cr3t", "slack", "expected one address"),
        ("https://[s3cr3t/", "slack", "expected one address"),
        ("https://chat.test:s3cr3t/", "slack", "expected an HTTP URL"),
        ("https://\uff11.test/s3cr3t", "slack", "ASCII"),
        (f"{SLACK}\n{SLACK}", "", "expected one address"),
        (f"{SLACK},{SLACK}", "", "expected one URL"),
        (SLACK + "a" * 4096, "", "4,096"),
        ("", "", "expected one address"),
    ],
)
@pytest.mark.threat("saved-address")
def test_invalid_address_is_rejected_without_quoting_it(text, kind, message):
    with pytest.raises(InvalidQueryError, match=message) as raised:
        pasted_destination(text, kind)

    assert "s3cr3t" not in str(raised.value)


@pytest.mark.parametrize(
    "host",
    [
        *("169.254.169.254", "169.254.0.1.", "0xa9fea9fe", "2852039166", "0251.0376.1"),
        *("[fe80::1]", "[::ffff:169.254.169.254]", "[64:ff9b::a9fe:a9fe]"),
        *("[fd00:ec2::254]", "100.100.100.200", "Metadata.Google.Internal."),
    ],
)
@pytest.mark.threat("request-forgery")
def test_link_local_and_metadata_hosts_are_rejected(host):
    with pytest.raises(InvalidQueryError, match="link-local"):
        pasted_destination(f"http://user@{host}:80/a", "slack")


@pytest.mark.parametrize("host", ["127.0.0.1", "10.0.0.5", "::1", "fd00::1", "chat"])
def test_private_hosts_are_allowed_for_self_hosted_servers(host):
    assert not is_forbidden(host)
