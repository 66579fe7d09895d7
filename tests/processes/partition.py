"""TCP proxies that partition a network into two halves, and heal it."""

import selectors
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Final, Literal

Half = Literal[0, 1]

_READ_BYTES: Final = 1 << 16
_POLL_S: Final = 0.05


class Halves:
    """Routes traffic between the two halves through proxies."""

    def __init__(self, held: ExitStack) -> None:
        self._held = held
        self._proxies: dict[int, Proxy] = {}

    def endpoint(self, half: Half, target: Half, port: int) -> tuple[str, int]:
        """Return the address at which a peer in `half` reaches `port` in `target`."""
        if half == target:
            return "127.0.0.1", port
        if port not in self._proxies:
            self._proxies[port] = self._held.enter_context(running_proxy(port))
        return "127.0.0.1", self._proxies[port].port

    def part(self) -> None:
        """Silently stop forwarding traffic."""
        for proxy in self._proxies.values():
            proxy.forwarding.clear()

    def join(self) -> None:
        """Resume forwarding."""
        for proxy in self._proxies.values():
            proxy.forwarding.set()


class Proxy:
    """A TCP proxy that can be paused; pending data is delayed, not dropped."""

    def __init__(self, target_port: int) -> None:
        self._target_port = target_port
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self.forwarding = threading.Event()
        self.forwarding.set()
        self.ending = threading.Event()

    def run(self) -> None:
        """Forward traffic until `ending` is set."""
        with selectors.DefaultSelector() as selector, self._listener:
            selector.register(self._listener, selectors.EVENT_READ)
            while not self.ending.is_set():
                if not self.forwarding.wait(_POLL_S):
                    continue
                for key, _ in selector.select(_POLL_S):
                    if key.fileobj is self._listener:
                        self._accept(selector)
                    elif isinstance(key.fileobj, socket.socket):
                        self._forward(selector, key.fileobj, key.data)
            for key in list(selector.get_map().values()):
                if isinstance(key.fileobj, socket.socket):
                    key.fileobj.close()

    def _accept(self, selector: selectors.BaseSelector) -> None:
        inbound, _ = self._listener.accept()
        try:
            outbound = socket.create_connection(("127.0.0.1", self._target_port))
        except OSError:
            inbound.close()
            return
        selector.register(inbound, selectors.EVENT_READ, outbound)
        selector.register(outbound, selectors.EVENT_READ, inbound)

    def _forward(
        self,
        selector: selectors.BaseSelector,
        source: socket.socket,
        sink: socket.socket,
    ) -> None:
        with suppress(OSError):
            if data := source.recv(_READ_BYTES):
                sink.sendall(data)
                return
        for sock in (source, sink):
            with suppress(KeyError, ValueError):
                selector.unregister(sock)
            sock.close()


@contextmanager
def running_proxy(target_port: int) -> Iterator[Proxy]:
    """Run a proxy to `target_port` in a thread."""
    proxy = Proxy(target_port)
    thread = threading.Thread(target=proxy.run)
    thread.start()
    try:
        yield proxy
    finally:
        proxy.ending.set()
        thread.join()


@contextmanager
def halves_of_a_network() -> Iterator[Halves]:
    """Yield a `Halves` that creates proxies on demand."""
    with ExitStack() as held:
        yield Halves(held)
