"""``zerostate alerts test``: send a test message to each destination."""

import os
from pathlib import Path
from typing import Final

from zerostate._base.settings_file import read_text
from zerostate.cli.failures import EXIT_ENVIRONMENT, EXIT_OK, one_line
from zerostate.cli.output import print_json, print_notes, print_text
from zerostate.cli.query import open_query
from zerostate.cli.responses import check_response
from zerostate.clock import SystemClock
from zerostate.errors import ConfigError
from zerostate.stack.alerts.rules import parse_rules
from zerostate.stack.alerts.transports.trial import send_tests
from zerostate.stack.api.native.alerts import trial_json
from zerostate.stack.api.native.schemas import TrialDeliveries, TrialDelivery
from zerostate.stack.pipelines.config.references import ReferenceExpander

_TIMEOUT_S: Final = 90.0
"""Longer than the stack waits for a mail server."""


async def try_destinations(file: Path | None, *, url: str, as_json: bool) -> int:
    """Print the result of each destination, and return the exit code.

    Raises:
        ConfigError: The file is invalid, or there is no destination.
        QueryError: There is no file, and the stack is unreachable.
    """
    result = await (_from_file(file, url) if file else _from_stack(url))
    deliveries, warnings = result["deliveries"], result["warnings"]
    if not (deliveries or warnings):
        raise ConfigError(
            f"{file} has no destination; add one, such as 'slack: URL'"
            if file
            else "the stack has no destination; add one with 'zerostate alerts add'"
        )
    if as_json:
        print_json(result)
    else:
        print_notes(warnings)
        print_text(map(_line, deliveries))
    has_failed = any(each["problem"] for each in deliveries)
    return EXIT_ENVIRONMENT if has_failed or warnings else EXIT_OK


async def _from_file(file: Path, page_url: str) -> TrialDeliveries:
    rules = parse_rules(read_text(file), file, ReferenceExpander(os.environ))
    problems = await send_tests(rules.destinations, page_url.rstrip("/"), SystemClock())
    return trial_json(zip(rules.destinations, problems, strict=True), rules.warnings)


async def _from_stack(url: str) -> TrialDeliveries:
    async with open_query(url) as query:
        response = await query.request(
            "/api/zs/triage/alerts/test", content="", timeout_s=_TIMEOUT_S
        )
    return check_response(TrialDeliveries, response, "the results of a test")


def _line(delivery: TrialDelivery) -> str:
    recipient = f" to {delivery['recipient']}" if delivery["recipient"] else ""
    outcome = f"failed: {delivery['problem']}" if delivery["problem"] else "accepted"
    return one_line(f"{delivery['destination']}{recipient}: {outcome}")
