"""Email addresses and mail servers, as people write them in settings."""

import re
from typing import Final, NamedTuple
from urllib.parse import urlsplit

_ADDRESS: Final = re.compile(r"[\w.+'=%-]+@[\w-]+(?:\.[\w-]+)*", re.ASCII)

_LIST_ITEM: Final = re.compile(r'(?:"[^"]*"|[^,;\n])+')

_IMPLICIT_TLS_PORT: Final = 465


class Mailbox(NamedTuple):
    name: str
    address: str


def parse_mailbox(text: str, setting: str) -> Mailbox:
    """Parse ``address`` or ``Name <address>``, or raise `ValueError`."""
    name, address = "", text.strip()
    if address.endswith(">") and "<" in address:
        name, _, address = map(str.strip, address[:-1].rpartition("<"))
    name = " ".join(name.split())
    # Such a name is probably another recipient, whose comma was forgotten.
    hides_address = "@" in name and name != address and not name.endswith('"')
    if hides_address or not _ADDRESS.fullmatch(address):
        raise ValueError(
            f"{setting}: expected an address such as ops@example.com or "
            f"Name <ops@example.com>, got {text!r}"
        )
    return Mailbox(name.strip('"'), address)


def split_mailboxes(text: str) -> list[str]:
    """Split a list at the commas, semicolons and line breaks outside quoted names."""
    return [each.strip() for each in _LIST_ITEM.findall(text) if each.strip()]


def with_port(url: str, port: str) -> str:
    """Return a valid SMTP URL with the setting ``port`` applied, or raise `ValueError`."""
    if not port:
        return url
    if not re.fullmatch(r"[0-9]{1,5}", port) or not 0 < int(port) < 2**16:
        raise ValueError(f"port: expected a number such as 587, got {port!r}")
    parts = urlsplit(url)
    if parts.port not in (None, int(port)):
        raise ValueError(f"port is {port}, but url has the port {parts.port}")
    netloc = parts.netloc if parts.port else f"{parts.netloc.rstrip(':')}:{port}"
    scheme = "smtps" if int(port) == _IMPLICIT_TLS_PORT else parts.scheme
    return parts._replace(scheme=scheme, netloc=netloc).geturl()
