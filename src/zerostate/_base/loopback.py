"""Which hosts are this machine itself."""

import ipaddress


def is_loopback(host: str) -> bool:
    """Whether only this machine can reach `host`, a name or an address without port.

    That is ``localhost``, 127.0.0.0/8 and ::1. Other names that resolve to loopback do
    not count: DNS rebinding attacks use them.
    """
    if host.lower() == "localhost":
        return True
    try:
        return ipaddress.ip_address(
            host.removeprefix("[").removesuffix("]")
        ).is_loopback
    except ValueError:
        return False
