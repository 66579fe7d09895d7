"""`AccountMonitor`, and the balance that the control API and the command show."""

from types import SimpleNamespace

import pytest

from kit.payment.chain_parties import FUNDS, MemoryWorld
from kit.payment.parties import PAYEE
from zerostate.cli.node.balance import balance_lines
from zerostate.node.account import WARNING_CHANNELS, AccountMonitor
from zerostate.node.control.balance import BalanceCommands

DEPOSIT = 1000


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


@pytest.fixture
async def pair(world):
    async with world.started() as pair:
        await pair.pay(await pair.open(DEPOSIT), 300)
        yield pair


def set_balance(world, name, wei):
    world.blocks.state.wallets[world.address(name)] = wei


async def test_payer_is_warned_once_while_it_can_still_open_channels(
    world, pair, caplog
):
    recoveries = []
    monitor = AccountMonitor(pair.payer, DEPOSIT, lambda: recoveries.append(1))
    set_balance(world, "payer", WARNING_CHANNELS * DEPOSIT)
    await monitor.refresh()
    assert monitor.warnings() == ()

    set_balance(world, "payer", WARNING_CHANNELS * DEPOSIT - 1)
    await monitor.refresh()
    await monitor.refresh()
    (warning,) = monitor.warnings()
    assert "has 4,999 wei, and needs 5,000" in warning
    assert (caplog.messages, recoveries) == ([warning], [])

    set_balance(world, "payer", FUNDS)
    await monitor.refresh()
    assert (monitor.warnings(), recoveries) == ((), [1])


@pytest.mark.parametrize(("balance", "warnings"), [(650_000, 0), (649_999, 1)])
async def test_payee_is_warned_about_gas_only(world, pair, balance, warnings):
    pair.chains["payee"].quoted_gas_price_wei = 1
    set_balance(world, "payee", balance)
    monitor = AccountMonitor(pair.payee, 10**9, lambda: None)
    await monitor.refresh()
    assert len(monitor.warnings()) == warnings


async def test_outage_is_logged_once_and_its_end_is_reported(pair, caplog):
    recoveries = []
    monitor = AccountMonitor(pair.payer, DEPOSIT, lambda: recoveries.append(1))
    pair.chains["payer"].is_reachable = False
    await monitor.refresh()
    await monitor.refresh()
    assert caplog.text.count("failed to connect to the chain") == 1

    pair.chains["payer"].is_reachable = True
    await monitor.refresh()
    await monitor.refresh()
    assert recoveries == [1]


async def balance_text(channels):
    layers = SimpleNamespace(
        account=AccountMonitor(channels, DEPOSIT, lambda: None),
        peer_names=lambda: {PAYEE.peer_id: "bob"},
        debts=(),
    )
    response = await BalanceCommands(layers).balance({}, None)
    return [" ".join(line.split()) for line in balance_lines(response)]


async def test_command_shows_balance_deposits_and_peers(world, pair):
    assert await balance_text(pair.payer) == [
        f"Account {world.address('payer')}",
        f"Balance {FUNDS - DEPOSIT}",
        "Locked 1000 (own deposits in unsettled channels)",
        "Redeemable 700 (returned when they are closed)",
        "Paid 300",
        "Earned 0",
        "",
        "PEER NAME PAID EARNED LOCKED",
        f"{PAYEE.peer_id} bob 300 0 1000",
    ]


async def test_command_shows_no_outdated_balance_during_an_outage(pair, capsys):
    await balance_text(pair.payer)
    pair.chains["payer"].is_reachable = False
    assert {"Balance unknown", "Paid 300"} <= set(await balance_text(pair.payer))
    assert "warning: cannot read the balance" in capsys.readouterr().err
