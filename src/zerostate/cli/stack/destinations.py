"""``zerostate alerts add``, ``destinations`` and ``remove``: manage saved destinations."""

import datetime as dt
import getpass
import json
import re
import sys
from typing import Final

from zerostate.cli.failures import EXIT_ENVIRONMENT, EXIT_OK, one_line
from zerostate.cli.output import print_json, print_notes, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import check_response
from zerostate.cli.stack.alerts import fetch_alerts
from zerostate.cli.text import columns, format_count, local_time
from zerostate.errors import ConfigError
from zerostate.stack.alerts.addresses import MAX_ADDRESS_CHARS
from zerostate.stack.alerts.destinations import SAVED_NAME
from zerostate.stack.api.native.destination_schemas import (
    AddedDestination,
    DestinationList,
    ListedDestination,
    RemovedDestination,
    TestedDestination,
)

_PATH: Final = "/api/zs/destinations"


def read_address(argument: str | None) -> str:
    """Return `argument`, or read the address without echo; raise `ConfigError` if empty."""
    if argument not in (None, "-"):
        address = argument
    elif sys.stdin.isatty():
        try:
            address = getpass.getpass("Address (hidden): ")
        except EOFError:
            address = ""
    else:
        # Enough for the stack to reject an overlong one.
        address = sys.stdin.read(MAX_ADDRESS_CHARS + 1)
    if not (address and address.strip()):
        raise ConfigError(
            "no address was entered; paste that of a Slack, Discord or Teams webhook, "
            "or of an ntfy topic"
        )
    return address


async def add_destination(address: str, kind: str, *, url: str, as_json: bool) -> int:
    """Send a test message, save the address if it was accepted, and return the exit code."""
    body, saved = {"address": address, "kind": kind.lower()}, None
    async with open_query(url) as query:
        response = await _post(query, "test", body)
        test = check_response(TestedDestination, response, "the result of a test")
        if not test["problem"]:
            response = await _post(query, "add", body)
            saved = check_response(AddedDestination, response, "a destination")
    if as_json:
        print_json({"test": test, **(saved or {"destination": None, "added": False})})
    elif saved is None:
        print_notes(
            [one_line(f"not saved, because the test failed: {test['problem']}")]
        )
    else:
        outcome = "Saved" if saved["added"] else "It is already configured"
        accepted = f"{test['host']} accepted a test message."
        name = saved["destination"]["name"]
        print_text([one_line(f"{accepted} {outcome} as {name}.")])
        if saved["note"]:
            print_text([one_line(saved["note"])])
    return EXIT_OK if saved else EXIT_ENVIRONMENT


async def list_destinations(*, url: str, as_json: bool) -> int:
    async with open_query(url) as query:
        response = await query.request(_PATH)
        warnings = (await fetch_alerts(query)).get("warnings", [])
    body = check_response(DestinationList, response, "a list of destinations")
    if as_json:
        print_json(body)
    elif body["destinations"]:
        header = "NAME", "KIND", "HOST", "SOURCE", "WAITING", "LAST DELIVERY"
        print_text(columns([header, *map(_row, body["destinations"])]))
    else:
        print_notes(["no destinations; add one with 'zerostate alerts add'"])
    print_notes(warnings)
    return EXIT_OK


async def remove_destination(name: str, *, url: str, as_json: bool) -> int:
    if not re.fullmatch(SAVED_NAME, name):
        # The value is neither quoted nor sent, because it may be an address.
        raise ConfigError(
            "expected the name of a saved destination, such as saved-slack-1, from "
            "'zerostate alerts destinations'; remove others from the rules file"
        )
    async with open_query(url) as query:
        response = await _post(query, f"{name}/remove", {})
    removed = check_response(RemovedDestination, response, "a removed destination")
    if as_json:
        print_json(removed)
    else:
        dropped = format_count(removed["dropped"], "queued notification")
        ending = f", and dropped {dropped}." if removed["dropped"] else "."
        print_text([f"Removed {name}{ending}"])
    return EXIT_OK


async def _post(query: QueryClient, action: str, body: dict[str, str]) -> object:
    return await query.request(
        f"{_PATH}/{action}",
        content=json.dumps(body),
        headers={"Content-Type": "application/json"},
    )


def _row(destination: ListedDestination) -> tuple[str, ...]:
    outcome = "none since the stack started"
    if problem := destination["problem"]:
        outcome = f"failed: {problem}"
    elif time := destination["lastDelivery"]:
        outcome = f"{local_time(dt.datetime.fromisoformat(time)):%Y-%m-%d %H:%M:%S %Z}"
    cells = (
        destination["name"],
        destination["kind"],
        destination["host"],
        "saved" if destination["saved"] else "rules file",
        str(destination["waiting"]),
        outcome,
    )
    return tuple(map(one_line, cells))
