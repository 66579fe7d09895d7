"""The migration of error groups to new ids, after an upgrade has changed the fingerprint.

It needs no knowledge of earlier rules, because it recognises a group by its occurrences:
by their stored times while their telemetry exists, and otherwise by the content hashes
that a decision is stored with.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from zerostate.stack.error_groups.failures import Failures
from zerostate.stack.error_groups.table import Occurrences
from zerostate.stack.triage.store import Section

_MOST_VISIBLE_LAST: Final = ("ignored", "resolved", "regressed")


def successors(
    stored: Iterable[Occurrences], failures: Failures
) -> Iterator[tuple[str, str]]:
    """Yield the former and the current id of each stored occurrence whose group is another."""
    rows = failures.rows[failures.rows["cause"] >= 0]
    for old in stored:
        for at_ns in (old.first_ns, old.last_ns):
            indices = rows["cause"][rows["start_ns"] == at_ns]
            ids = {
                cause.group_id
                for cause in (failures.causes[index] for index in indices)
                if (cause.environment, cause.signature.service.name, cause.version)
                == (old.environment, old.service, old.version)
            }
            # With a coarse clock, different errors may start at the same time.
            if len(ids) == 1 and old.group_id not in ids:
                yield old.group_id, ids.pop()


def inherit_states(entries: Section, heirs: Mapping[str, set[str]]) -> None:
    """Give each group the most visible state of the groups that it replaces."""
    before = dict(entries)
    for key, ids in heirs.items():
        if key in before and key not in ids:
            continue  # An operator has decided since the upgrade.
        if ids <= before.keys():
            inherited = max(
                (before[each] for each in ids),
                key=lambda entry: (_MOST_VISIBLE_LAST.index(entry.state), entry.at_ns),
            )
            # After a split, the hashes may be those of a sibling, which would adopt the entry.
            entries[key] = replace(inherited, hashes=())
        else:
            entries.pop(key, None)
    # With its hashes, the entry of a former group would undo the reopening of a successor.
    for key in entries.keys() & set().union(*heirs.values()):
        entries[key] = replace(entries[key], hashes=())


def adopt_states(
    entries: Section, hashes: Mapping[str, Iterable[str]]
) -> list[tuple[str, str]]:
    """Move entries to the groups that now have their occurrences; return both ids of each.

    Args:
        hashes: The content hashes of the current groups.
    """
    former = {
        content_hash: key
        for key, entry in entries.items()
        if key not in hashes
        for content_hash in entry.hashes
    }
    moved = []
    for key, own in hashes.items():
        source = next((former[each] for each in own if each in former), None)
        if source is not None and key not in entries:
            entries[key] = entries[source]
            moved.append((source, key))
    for source in dict(moved):
        del entries[source]
    return moved
