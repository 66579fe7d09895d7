"""The choice of a client for each destination."""

from typing import TypeAlias, final
from weakref import WeakValueDictionary

from zerostate.clock import Clock
from zerostate.stack.alerts.destinations import Destination
from zerostate.stack.alerts.transports.mailer import Account, Mailer
from zerostate.stack.alerts.transports.webhook import Webhook

Client: TypeAlias = Webhook | Mailer


@final
class Clients:
    """A factory of clients, in which the recipients of one mail account share its login."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._accounts = WeakValueDictionary[tuple[str, str, str], Account]()

    def open(self, destination: Destination) -> Client:
        if destination.traits.protocol == "http":
            return Webhook(destination)
        settings = destination.settings
        account = Account(settings.username, settings.password, self._clock)
        key = settings.url, settings.username, settings.password
        return Mailer(destination, self._accounts.setdefault(key, account))
