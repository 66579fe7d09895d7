"""Control API methods for payment channels."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import asdict
from typing import Final, final

import trio

from zerostate.errors import ChannelNotFundedError, InvalidQueryError, ZeroStateError
from zerostate.evidence.channel_update import MAX_AMOUNT
from zerostate.ids import ChannelId, parse_channel_id
from zerostate.node.control.server import (
    Method,
    Params,
    flag,
    identifier,
    integer,
)
from zerostate.node.progress import Progress
from zerostate.p2p.background import open_background, start_clean
from zerostate.payment import ChannelManager
from zerostate.payment.chain import TxReceipt
from zerostate.payment.model import ChannelView
from zerostate.units import Minor

POLL_INTERVAL_S: Final = 0.5
"""Interval for polling a channel that is closing."""

MAX_LISTED_SETTLED: Final = 500
"""Maximum settled channels in a list. They accumulate, and a response is limited to 1 MiB."""

MAX_CONCURRENT_CLOSES: Final = 16
"""Channels that are closed concurrently, so that their confirmations overlap."""


@final
class ChannelCommands:
    def __init__(
        self, channels: ChannelManager, trace_url: Callable[[str], str | None]
    ) -> None:
        """`trace_url` maps a trace id to its URL in the web UI."""
        self._channels: Final = channels
        self._trace_url: Final = trace_url

    def methods(self) -> dict[str, Method]:
        return {
            "channel_list": self.list,
            "channel_show": self.show,
            "channel_close": self.close,
            "channel_close_all": self.close_all,
            "channel_dispute": self.dispute,
            "channel_withdraw": self.withdraw,
        }

    async def list(self, _params: Params, _progress: Progress) -> Mapping[str, object]:
        """Return the channels, oldest first; see `ChannelView`.

        ``omitted`` counts the settled ones beyond the newest `MAX_LISTED_SETTLED`.
        """
        views, omitted = await self._channels.latest_views(MAX_LISTED_SETTLED)
        return {"channels": [*map(self._as_json, views)], "omitted": omitted}

    async def show(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        return self._as_json(await self._channels.view(_channel_id(params)))

    async def close(self, params: Params, progress: Progress) -> Mapping[str, object]:
        """Close a channel, reporting each step as progress, and return its state.

        The close is cooperative if the counterparty signs. Otherwise, or with
        ``force``, it is unilateral, and ``wait`` selects whether to wait for the
        challenge window. Without ``wait``, the channel stays disputed and the node
        settles it when the window expires.
        """
        channel_id = _channel_id(params)
        force, wait = flag(params, "force"), flag(params, "wait")
        before = await self._channels.view(channel_id)
        failures: list[Exception] = []
        ended = trio.Event()

        async def close() -> None:
            try:
                await self._channels.close(channel_id, force=force, wait=wait)
            except Exception as exc:  # noqa: BLE001  # raised again below
                failures.append(exc)
            ended.set()

        async with open_background() as nursery:
            start_clean(nursery, close)
            # Report from this task, so that cancellation never truncates a line.
            await self._report_steps(before, progress, ended)
        if failures:
            raise failures[0]
        return self._as_json(await self._channels.view(channel_id))

    async def close_all(
        self, params: Params, _progress: Progress
    ) -> Mapping[str, object]:
        """Close all unsettled channels like `close`, and return their states.

        ``errors`` has the reason for each channel that could not be closed.
        """
        force, wait = flag(params, "force"), flag(params, "wait")
        views, _ = await self._channels.latest_views(0)
        pending = [view.channel_id for view in views]
        errors = await self._close_each(pending, force=force, wait=False)
        if wait:
            # Only now, so that all challenge windows run concurrently.
            started = [each for each in pending if each not in errors]
            errors |= await self._close_each(started, force=force, wait=True)
        channels = [self._as_json(await self._channels.view(each)) for each in pending]
        return {"channels": channels, "errors": errors}

    async def _close_each(
        self, channel_ids: Iterable[ChannelId], *, force: bool, wait: bool
    ) -> dict[ChannelId, str]:
        errors: dict[ChannelId, str] = {}
        limiter = trio.CapacityLimiter(MAX_CONCURRENT_CLOSES)

        async def close(channel_id: ChannelId) -> None:
            async with limiter:
                try:
                    await self._channels.close(channel_id, force=force, wait=wait)
                except ChannelNotFundedError:
                    pass  # only proposed, so it locks nothing
                except ZeroStateError as exc:
                    errors[channel_id] = str(exc)

        async with trio.open_nursery() as nursery:
            for channel_id in channel_ids:
                start_clean(nursery, close, channel_id)
        return errors

    async def dispute(
        self, params: Params, _progress: Progress
    ) -> Mapping[str, object]:
        """Challenge a stale close with the latest state; ``tx`` is None if no challenge was needed."""
        receipt = await self._channels.dispute(_channel_id(params))
        return {"tx": None if receipt is None else _transaction(receipt)}

    async def withdraw(
        self, params: Params, _progress: Progress
    ) -> Mapping[str, object]:
        """Withdraw ``to_payer`` and ``to_payee`` from a channel without closing it."""
        amounts = {
            name: Minor(integer(params, name, 0, MAX_AMOUNT, minimum=0))
            for name in ("to_payer", "to_payee")
        }
        if not any(amounts.values()):
            raise InvalidQueryError("to_payer, to_payee: at least one must be > 0")
        receipt = await self._channels.withdraw(_channel_id(params), **amounts)
        return {"tx": _transaction(receipt)}

    async def _report_steps(
        self, previous: ChannelView, progress: Progress, ended: trio.Event
    ) -> None:
        is_finished = False
        while not is_finished:
            # Poll once more after the close finishes, to report the final step.
            is_finished = ended.is_set()
            current = await self._channels.view(previous.channel_id)
            if current.phase != previous.phase:
                await progress("channel.phase", f"the channel is {current.phase}")
            if current.tx_hash != previous.tx_hash and current.tx_hash:
                await progress("channel.transaction", f"transaction {current.tx_hash}")
            previous = current
            with trio.move_on_after(POLL_INTERVAL_S):
                await ended.wait()

    def _as_json(self, view: ChannelView) -> Mapping[str, object]:
        result = asdict(view)
        if view.settlement is not None:
            trace_id = view.settlement.trace_id
            result["settlement"]["trace_url"] = (
                self._trace_url(trace_id) if trace_id else None
            )
        return result


def _channel_id(params: Params) -> ChannelId:
    return identifier(params, "channel_id", parse_channel_id)


def _transaction(receipt: TxReceipt) -> Mapping[str, object]:
    return {
        "tx_hash": receipt.tx_hash,
        "block_number": receipt.block.number,
        "gas_used": receipt.gas_used,
        "fee_wei": receipt.fee_wei,
    }
