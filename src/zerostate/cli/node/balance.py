"""Text of ``zerostate channel balance``."""

from collections.abc import Iterator, Sequence

from msgspec import Struct

from zerostate.cli.failures import one_line
from zerostate.cli.output import Response, print_notes
from zerostate.cli.responses import parse_response
from zerostate.cli.text import columns


class _Peer(Struct, frozen=True):
    peer_id: str
    name: str | None
    paid: int
    earned: int
    locked: int


class _Balance(Struct, frozen=True):
    address: str
    has_chain: bool
    balance: int | None
    claimable: int | None
    paid: int
    earned: int
    locked: int
    redeemable: int
    debts: int
    peers: tuple[_Peer, ...]
    warnings: tuple[str, ...]


def balance_lines(response: Response) -> Iterator[str]:
    account = parse_response(_Balance, response, "a balance")
    print_notes(one_line(f"warning: {text}") for text in account.warnings)
    yield from columns(_fields(account).items())
    if not account.peers:
        return
    rows: list[Sequence[str]] = [("PEER", "NAME", "PAID", "EARNED", "LOCKED")]
    rows += [
        (
            peer.peer_id,
            one_line(peer.name or "-"),
            *map(str, (peer.paid, peer.earned, peer.locked)),
        )
        for peer in account.peers
    ]
    yield ""
    yield from columns(rows)


def _fields(account: _Balance) -> dict[str, str]:
    fields = {"Account": account.address}
    if account.has_chain:
        fields |= {
            "Balance": "unknown" if account.balance is None else str(account.balance),
            "Locked": f"{account.locked} (own deposits in unsettled channels)",
            "Redeemable": f"{account.redeemable} (returned when they are closed)",
        }
    else:
        fields["Balance"] = "none (no chain is configured, so channels are unfunded)"
    if account.claimable:
        fields["Claimable"] = f"{account.claimable} (settled, but not claimed yet)"
    fields |= {"Paid": str(account.paid), "Earned": str(account.earned)}
    if account.debts:
        fields["Unpaid tasks"] = f"{account.debts} (the node retries their payments)"
    return fields
