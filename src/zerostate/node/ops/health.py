"""The JSON body of ``/health``: the status of each node component."""

from typing import Final

from zerostate.node.ops.status_snapshot import NodeStatus, StatusSnapshot
from zerostate.node.storage.earnings import UnpaidSummary
from zerostate.p2p import HealthReport
from zerostate.telemetry.export.snapshot import LedgerSnapshot
from zerostate.units import NS_PER_S

MAX_LISTED_PEERS: Final = 256
"""Maximum number of peers listed, in order of peer id."""


def health_report(ops: NodeStatus) -> dict[str, object]:
    stuck, missing = ops.stuck(), ops.missing()
    monitor, snapshot = ops.monitor, ops.snapshot
    return {
        "status": "stuck" if stuck else "not ready" if missing else "ok",
        "reasons": missing,
        "loop": {
            "silence_s": round(monitor.silence_s(), 3),
            "lag_s": round(monitor.lag_s(), 6),
            "worst_lag_s": round(monitor.worst_lag_s(), 6),
        },
        "peers": None if snapshot is None else _peers(snapshot),
        "guilds": None if snapshot is None else _guilds(snapshot),
        "payments": None if snapshot is None else _payments(snapshot),
        "telemetry": _telemetry(ops.telemetry.stats()),
    }


def _guilds(snapshot: StatusSnapshot) -> dict[str, object]:
    return {"count": snapshot.guilds, "counters": dict(snapshot.guild_counts)}


def _payments(snapshot: StatusSnapshot) -> dict[str, object]:
    return {
        "debts": snapshot.debts,
        "warnings": list(snapshot.account.warnings) if snapshot.account else [],
        "unpaid": None if snapshot.unpaid is None else _unpaid(snapshot.unpaid),
        "unwanted": None if snapshot.unpaid is None else snapshot.unpaid.unwanted,
        "counters": dict(snapshot.payment_counts),
    }


def _unpaid(unpaid: UnpaidSummary) -> dict[str, object]:
    return {
        "tasks": unpaid.tasks,
        "requesters": unpaid.requesters,
        "worst": [
            {"peer_id": requester, "tasks": tasks} for requester, tasks in unpaid.worst
        ],
    }


def _peers(snapshot: StatusSnapshot) -> dict[str, object]:
    return {
        "peer_id": snapshot.peer_id,
        "addresses": list(snapshot.addresses),
        "as_of_unix_ns": snapshot.at_unix_ns,
        "connected": len(snapshot.connected),
        "bootstrap": {
            "configured": len(snapshot.bootstrap),
            "connected": len(snapshot.bootstrap & snapshot.connected),
        },
        "counters": dict(snapshot.p2p_counts),
        "reports": [
            _peer(snapshot.health[peer_id])
            for peer_id in sorted(snapshot.health)[:MAX_LISTED_PEERS]
        ],
    }


def _peer(report: HealthReport) -> dict[str, object]:
    return {
        "peer_id": report.peer_id,
        "checked_at_unix_s": round(report.at_unix_ns / NS_PER_S, 3),
        "round_trip_s": report.round_trip_s,
        "clock_offset_ns": report.clock_offset_ns,
        "clock_error_ns": report.clock_error_ns,
        "failure": report.failure,
    }


def _telemetry(ledger: LedgerSnapshot) -> dict[str, object]:
    return {
        "started": ledger.started,
        "live": ledger.live,
        "ended": ledger.ended,
        "sampled_out": ledger.sampled_out,
        "destinations": {
            name: {
                "exported": stats.exported,
                "queued": stats.queued,
                "spooled": stats.spooled,
                "dropped": dict(stats.dropped),
            }
            for name, stats in ledger.destinations.items()
        },
    }
