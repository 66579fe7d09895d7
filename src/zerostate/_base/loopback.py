"""Detection of loopback hosts."""

import ipaddress


def is_loopback(host: str) -> bool:
    """Return whether `host`, a name or address without a port, is loopback.

    Only ``localhost``, 127.0.0.0/8 and ::1 qualify. Other names that resolve to
    loopback do not, because DNS rebinding attacks rely on them.
    """
    if host.lower() == "localhost":
        return True
    try:
        return ipaddress.ip_address(
            host.removeprefix("[").removesuffix("]")
        ).is_loopback
    except ValueError:
        return False
