"""A store with its incidents, alerting and silences, driven by a fake clock."""

from contextlib import asynccontextmanager

from starlette.applications import Starlette

from kit.stack.incidents import Clock, analyses_of
from kit.stack.response_schemas import checked_client
from kit.stack.shared_duckdb import open_sharing_duckdb
from kit.stack.traffic import traffic
from zerostate.stack.access.audit import AuditLog
from zerostate.stack.alerts import Alerting, WatchedRules
from zerostate.stack.alerts.silences import Silences
from zerostate.stack.alerts.topics import News
from zerostate.stack.alerts.transports.failures import UnreachableError
from zerostate.stack.api.native.alerts import AlertsApi
from zerostate.stack.api.native.silences import SilencesApi
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store.logged_exceptions import with_logged_exceptions
from zerostate.stack.triage.store import TriageStore
from zerostate.stack.ui import AccessGuard

PAGE = "http://127.0.0.1:1"
WEBHOOK = "webhook: http://127.0.0.1:1/hook\n"


class Notifier:
    def __init__(self, store, directory, post):
        self.store, self.directory, self.clock = store, directory, Clock()
        self.messages, self.is_up, self.post = [], True, post or self._post
        self.storage_problem = self.export_problem = ""

    async def _post(self, _url, content):
        if not self.is_up:
            raise UnreachableError("is down")
        self.messages.append(content)

    def start(self):
        reader, triage = self.store.reader, TriageStore(self.directory)
        silences = Silences(
            triage, self.clock, lambda: self.analyses.data.presence.services
        )
        self.triage = triage
        self.analyses = analyses_of(
            self.store, self.clock, self.directory, triage=triage
        )
        self.listing = self.analyses.incidents
        self.errors = self.analyses.errors
        self.silences = silences
        self.alerting = self.create_alerting(
            WatchedRules(self.directory / "alerts.yaml")
        )
        api = AlertsApi(
            self.alerting, reader, lambda: 0, self.clock, self.analyses.queues
        )
        silences_api = SilencesApi(silences, self.alerting.watched)
        app = Starlette(routes=[*silences_api.routes(), *api.routes()])
        guard = AccessGuard(
            app, host="127.0.0.1", audit=AuditLog(self.directory / "audit")
        )
        self.http = checked_client(guard)

    def create_alerting(self, watched):
        reader, silences = self.store.reader, self.silences
        return Alerting(
            watched,
            reader=with_logged_exceptions(reader, self.store.logs),
            directory=self.directory,
            page_url=PAGE,
            clock=self.clock,
            post=self.post,
            queues=self.analyses.queues,
            news=News(reader, self.listing, self.errors, PAGE, silences.matches),
            silences=silences,
            storage_problem=lambda: self.storage_problem,
            evaluation_problem=self.analyses.evaluator.outage,
            export_problem=lambda: self.export_problem,
        )

    def restart(self):
        self.close()
        self.start()

    def close(self):
        self.alerting.close()
        self.analyses.data.close()

    async def tick(self, seconds=20):
        self.clock.now_s += seconds
        await self.alerting.evaluate_due()
        await self.alerting.sender.send_all()

    async def play(self, fault, until_s, *, restarts=False):
        """Store simulated traffic as it happens."""
        while (first_s := self.clock.now_s) < until_s:
            part = traffic(fault, first_s=first_s, length_s=first_s + 20, rate=1)
            await self.store.write(part)
            if restarts:
                self.restart()
            await self.tick()

    def alerts(self):
        """Return the alerts that the webhook received."""
        return [alert for message in self.messages for alert in message["alerts"]]


@asynccontextmanager
async def notifier(directory, text=WEBHOOK, post=None):
    (directory / "alerts.yaml").write_text(text)
    store = open_sharing_duckdb(directory / "store", StoreBounds())
    stack = Notifier(store, directory, post)
    stack.start()
    try:
        yield stack
    finally:
        stack.close()
        await store.aclose()
