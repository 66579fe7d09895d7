"""The validation of a pasted address, and the detection of its kind.

No message quotes an address, because it is a secret.
"""

import ipaddress
import re
import socket
from typing import Final
from urllib.parse import urlsplit

from zerostate.errors import InvalidQueryError
from zerostate.stack.alerts.destinations import Destination, saved_destination

MAX_ADDRESS_CHARS: Final = 4_096
"""More than ten times the length of a Teams address, which is the longest kind."""

_DOMAINS: Final = {
    "slack": ("hooks.slack.com", "hooks.slack-gov.com"),
    "discord": ("discord.com", "discordapp.com"),
    "teams": ("api.powerplatform.com", "logic.azure.com"),
    "ntfy": ("ntfy.sh",),
    "webhook": (),
}
"""The kinds that can be saved, with the domains of their public services."""

_KIND_NAMES: Final = ", ".join(_DOMAINS)

_WRAPPERS: Final = " \t\r\n\u00a0\u200b\ufeff\"'`<>\u2018\u2019\u201c\u201d"
"""What shells, chats and word processors put around a copied address."""

_VISIBLE_ASCII: Final = re.compile(r"[!-\[\]-~]+")
"""Without the backslash, about whose meaning URL parsers disagree."""

_HOST: Final = re.compile(r"([\w-]{1,63}\.)*[\w-]{1,63}|[\da-f.]*:[\da-f:.]+")

_DISCORD_PATH: Final = re.compile(r"/api/(v\d+/)?webhooks/")

_METADATA_NAMES: Final = frozenset(
    {"metadata", "metadata.goog", "metadata.google.internal", "instance-data"}
)

_METADATA_ADDRESSES: Final = frozenset(
    map(
        ipaddress.ip_address,
        (
            "100.100.100.200",  # Alibaba Cloud
            "168.63.129.16",  # Azure
            "192.0.0.192",  # Oracle Cloud
            "fd00:ec2::23",  # Amazon EKS
            "fd00:ec2::254",  # Amazon EC2
            "fd20:ce::254",  # Google Cloud
        ),
    )
)
"""The metadata services of clouds that are not link-local."""

_NAT64: Final = ipaddress.ip_network("64:ff9b::/96")

FORBIDDEN_HOST: Final = "link-local and cloud metadata addresses are not allowed"


def pasted_destination(text: str, kind: str = "") -> Destination:
    """Return the destination of an address as a user has copied it, named after its kind.

    Without `kind`, the host determines it. ``${...}`` has no special meaning.

    Raises:
        InvalidQueryError: The address or the kind is invalid, or the kind is unknown.
    """
    url = text.strip(_WRAPPERS)
    if "://" not in url and _kind_of(url.partition("/")[0].lower()):
        # ntfy's apps show a topic without the scheme.
        url = f"https://{url}"
    detected = _kind_of(_host_of(url))
    if not (kind or detected):
        raise InvalidQueryError(
            "cannot detect the kind of destination from this host; choose one of "
            f"{_KIND_NAMES} (for Mattermost, slack)"
        )
    parts = urlsplit(url)
    if detected and parts.scheme != "https":
        raise InvalidQueryError(f"an address of {detected} must start with https://")
    if detected == "discord" and not _DISCORD_PATH.match(parts.path):
        raise InvalidQueryError(
            "expected a Discord webhook, which contains /api/webhooks/; "
            "create one under Integrations in the channel's settings"
        )
    return checked_destination(kind or detected, kind or detected, url)


def checked_destination(kind: str, name: str, url: str) -> Destination:
    """Return a saved destination.

    Raises:
        InvalidQueryError: The kind or the URL is invalid, or the host is forbidden.
    """
    if kind not in _DOMAINS:
        raise InvalidQueryError(f"unknown kind; expected one of {_KIND_NAMES}")
    if is_forbidden(_host_of(url)):
        raise InvalidQueryError(FORBIDDEN_HOST)
    try:
        return saved_destination(kind, name, url)
    except ValueError as error:
        raise InvalidQueryError(f"invalid address of {kind}: {error}") from error


def is_forbidden(host: str) -> bool:
    """Return whether a host name or an IP address is link-local or a metadata service."""
    try:
        address = ipaddress.ip_address(host.partition("%")[0])
    except ValueError:
        try:
            # Resolvers also accept forms such as 0xa9fea9fe.
            address = ipaddress.IPv4Address(socket.inet_aton(host))
        except OSError:
            return host in _METADATA_NAMES
    if isinstance(address, ipaddress.IPv6Address) and (
        address.ipv4_mapped or address in _NAT64
    ):
        address = ipaddress.IPv4Address(address.packed[-4:])
    return address.is_link_local or address in _METADATA_ADDRESSES


def _host_of(url: str) -> str:
    if len(url) > MAX_ADDRESS_CHARS:
        raise InvalidQueryError(
            f"the address exceeds the limit of {MAX_ADDRESS_CHARS:,} characters"
        )
    try:
        parts = urlsplit(url)
        host = (parts.hostname or "").removesuffix(".")
        is_valid = parts.scheme in ("http", "https") and _HOST.fullmatch(host)
    except ValueError:
        host, is_valid = "", False
    if not (is_valid and _VISIBLE_ASCII.fullmatch(url)):
        raise InvalidQueryError(
            "expected one address that starts with https:// or http://, "
            "in ASCII and without spaces"
        )
    return host


def _kind_of(host: str) -> str:
    for kind, domains in _DOMAINS.items():
        if any(host == each or host.endswith(f".{each}") for each in domains):
            return kind
    return ""
