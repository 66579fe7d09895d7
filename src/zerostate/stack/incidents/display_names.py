"""The conversion of stored service names to display names, in incidents and holds.

Results that come from summaries or logs have stored names. They are converted only for an API
response, because ids, revisions and acceptances are derived from the stored form.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from zerostate.trace_analysis.incidents.detector.records import Change
from zerostate.trace_analysis.incidents.episodes.charts import Chart
from zerostate.trace_analysis.incidents.episodes.episode import Episode
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.measure.charges import Series
from zerostate.trace_analysis.labels.service_directory import ServiceDirectory


def displayed_incident(
    incident: Incident, chart: Chart, services: ServiceDirectory
) -> tuple[Incident, Chart]:
    display = partial(
        services.display_name,
        environment=incident.main.environment,
        at_s=incident.start_s,
    )
    # A copy would have to compute its cached properties again.
    if any(
        display(name) != name
        for name in (*incident.names, incident.main.chart.series.service)
    ):
        episodes = [_episode(each, display) for each in incident.episodes]
        latest = {key: _episode(each, display) for key, each in incident.latest.items()}
        incident = replace(incident, episodes=episodes, latest=latest)
    return incident, chart._replace(series=_series(chart.series, display))


def displayed_change(change: Change, services: ServiceDirectory) -> Change:
    series = change.track.series
    display = partial(
        services.display_name, environment=series.environment, at_s=change.start_s
    )
    return replace(change, track=change.track._replace(series=_series(series, display)))


def _episode(episode: Episode, display: Callable[[str], str]) -> Episode:
    subject = episode.subject
    if isinstance(name := subject.values.get("name"), str):
        subject = subject.revised(subject.kind, name=display(name))
    return replace(
        episode,
        subject=subject,
        causes=[each._replace(name=display(each.name)) for each in episode.causes],
        path=[(display(service), step) for service, step in episode.path],
        chart=episode.chart._replace(series=_series(episode.chart.series, display)),
    )


def _series(series: Series, display: Callable[[str], str]) -> Series:
    return series._replace(
        service=display(series.service),
        subsystem=display(series.subsystem),
        server=display(series.server),
    )
