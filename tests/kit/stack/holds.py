"""Holds as the API returns them, for tests of its clients."""

from zerostate.units import NS_PER_S


def hold(start_s: int = 0, **fields: object) -> dict[str, object]:
    """Return an active hold that is decided an hour after `start_s`."""
    return {
        "title": "billing went quiet",
        "rule": "schedule",
        "reason": "billing pauses at this time every day. It should resume within an hour.",
        "environment": "",
        "service": "billing",
        "operation": "",
        "symptom": "silent",
        "startTimeUnixNano": str(start_s * NS_PER_S),
        "endTimeUnixNano": None,
        "untilUnixNano": str((start_s + 3600) * NS_PER_S),
        "active": True,
        "incident": None,
    } | fields
