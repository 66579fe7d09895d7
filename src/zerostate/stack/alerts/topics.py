"""The topics that are reported without rules."""

from collections.abc import Callable, Mapping
from typing import Final, final

from zerostate.stack.alerts.error_news import ErrorNews
from zerostate.stack.alerts.incident_news import IncidentNews
from zerostate.stack.alerts.news import Announcer, Topic
from zerostate.stack.alerts.notifications import ERROR_GROUP, INCIDENT
from zerostate.stack.error_groups.triage import ErrorTriage
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.store import Reader

TOPICS: Final = {INCIDENT: "incidents", ERROR_GROUP: "errors"}
"""The word of the ``notify`` setting for each name of a notification."""


@final
class News:
    def __init__(
        self,
        reader: Reader,
        incidents: IncidentListing,
        errors: ErrorTriage,
        page_url: str,
        is_silenced: Callable[[Mapping[str, str]], bool],
    ) -> None:
        announcer = Announcer(page_url, is_silenced)
        self.incidents: Final = incidents
        self.topics: Final[Mapping[str, Topic]] = {
            INCIDENT: IncidentNews(reader, errors, incidents, announcer),
            ERROR_GROUP: ErrorNews(reader, errors, incidents, announcer),
        }
