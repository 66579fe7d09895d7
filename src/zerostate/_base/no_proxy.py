"""The hosts that a NO_PROXY variable exempts from a proxy."""

from ipaddress import ip_address, ip_network


def is_exempt(no_proxy: str, host: str, port: int) -> bool:
    entries = no_proxy.lower().split(",")
    return any(_matches(entry.strip(), host, port) for entry in entries)


def _matches(entry: str, host: str, port: int) -> bool:
    """Return whether a NO_PROXY entry matches `host` by name, suffix, address or network."""
    if entry == "*":
        return True
    host = host.lower()
    name = entry.lstrip("*").lstrip(".")
    if not name:
        return False
    if f".{host}".endswith(f".{name}") or f".{host}:{port}".endswith(f".{name}"):
        return True
    try:
        return ip_address(host) in ip_network(name, strict=False)
    except ValueError:
        return False
