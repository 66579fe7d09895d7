"""The scenario of ``zerostate demo --incident``: a steady job, and an executor that crashes."""

import asyncio
import signal
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from zerostate.cli.demo.network import Network
from zerostate.cli.progress import Progress
from zerostate.cli.query import open_query
from zerostate.cli.report import Report
from zerostate.cli.stack.incidents import fetch_incidents
from zerostate.errors import ProcessError
from zerostate.jobs.options import TaskOptions
from zerostate.jobs.program import Program
from zerostate.jobs.runner import JobRunner, Part, new_job_id
from zerostate.jobs.span import JobSpan
from zerostate.stack.incidents.schemas import Incident
from zerostate.units import NS_PER_S

HEALTHY_S: Final = 65.0
"""The stack needs about a minute of healthy tasks as its baseline."""

DETECTION_TIMEOUT_S: Final = 60.0

_INTERVAL_S: Final = 1.0

_MAX_LEAD_S: Final = 30
"""An incident may start this long before the exit, with the tasks that were running."""


async def show_incident(
    network: Network,
    submission: Mapping[str, object],
    report: Report,
    progress: Progress,
) -> None:
    """Kill the executor during a job, and add the incident that names it to the report.

    Raises:
        ZeroStateError: The job failed, or the stack reported no such incident in time.
    """
    job = asyncio.create_task(_run_job(network, submission))
    try:
        progress.doing(f"running a steady job for {HEALTHY_S:.0f} s")
        await asyncio.wait([job], timeout=HEALTHY_S)
        if job.done():
            await job
        executor = network.executor
        executor.process.signal_group(signal.SIGKILL)
        progress.step(f"killed {executor.role.service}; the job goes on without it")
        progress.doing("waiting for the incident")
        report.incident = incident = await _incident_of(network)
    finally:
        job.cancel()
        await asyncio.gather(job, return_exceptions=True)
    report.urls = {
        **report.urls,
        "incident": f"{network.ui}/incidents/{incident['id']}",
    }


async def _run_job(network: Network, submission: Mapping[str, object]) -> None:
    """Run one task for each executor in every interval, until cancelled."""
    module, source = (
        Path(str(submission[key])) for key in ("module_path", "input_path")
    )
    program = Program.load(TaskOptions(module=module, input=None, manifest=None))
    node, ids = network.requester.control, {"job_id": new_job_id()}
    runner = JobRunner(node, retries=2, budget=None)
    span = JobSpan(node, {**ids, "name": module.name})

    async def run_task() -> None:
        params = {**program.params, **ids}
        part = Part(
            key=new_job_id(),
            params=params,
            input=source,
            manifest=program.manifest,
            span=span,
        )
        if failure := (await runner.run(part)).failure:
            raise ProcessError(f"a task of the job failed: {failure.message}")

    while True:
        tasks = (run_task() for _ in network.peers[1:])
        await asyncio.gather(asyncio.sleep(_INTERVAL_S), *tasks)


async def wait_for_incident(network: Network) -> Incident:
    """Wait for the incident of the executor, which has just exited."""
    name = network.executor.role.service
    # The data directory may have the open incident of an earlier demo's executor.
    earliest_ns = time.time_ns() - _MAX_LEAD_S * NS_PER_S
    async with open_query(network.ui) as query:
        while True:
            await asyncio.sleep(2 * _INTERVAL_S)
            listing = await fetch_incidents(query, {"since": "1m"})
            for each in listing["incidents"]:
                causes = [cause["name"].partition("@")[0] for cause in each["causes"]]
                if name in causes and int(each["startTimeUnixNano"]) >= earliest_ns:
                    return each


async def _incident_of(network: Network) -> Incident:
    try:
        return await asyncio.wait_for(wait_for_incident(network), DETECTION_TIMEOUT_S)
    except TimeoutError:
        name = network.executor.role.service
        raise ProcessError(
            f"no incident named {name} within {DETECTION_TIMEOUT_S:.0f} s"
        ) from None
