"""Run a development chain: ``python -m zerostate.payment.devchain --db FILE``.

Standard output is that of `zerostate._base.launcher`; the ready line has ``url``, ``chain_id``
and ``contract``. It runs until it is interrupted or terminated. Exit code 2: it could not
be started.
"""

import argparse
import logging
import sys
from dataclasses import replace
from pathlib import Path
from typing import Final

from zerostate._base.control_characters import EscapingFormatter
from zerostate._base.launcher import launch, report_ready
from zerostate.clock import SystemClock
from zerostate.evidence.ethereum import EthAddress, address_from_bytes
from zerostate.payment.config import KEY_FILE
from zerostate.payment.contract import channel_contract
from zerostate.payment.devchain import run_until_signalled, serve_devchain
from zerostate.payment.devchain.chain import Genesis, load_genesis
from zerostate.payment.keys.key_file import load_or_create_key

FUNDS_WEI: Final = 10**18
"""What ``--fund`` gives an account, in wei: a thousand times what the demo spends on
deposit and gas."""


def main() -> int:
    """Run a chain; return the exit code."""
    arguments = _parser().parse_args()
    handler = logging.StreamHandler()
    handler.setFormatter(EscapingFormatter(logging.BASIC_FORMAT))
    logging.basicConfig(level=logging.WARNING, handlers=[handler])

    def serve() -> None:
        server = serve_devchain(
            arguments.db,
            genesis=_genesis(arguments),
            host=arguments.host,
            port=arguments.port,
            clock=SystemClock(),
        )
        facts = {"url": server.url, "chain_id": server.chain.chain_id}
        report_ready({**facts, "contract": arguments.contract})
        run_until_signalled(server)

    return launch(
        serve,
        log=lambda error: sys.stderr.write(f"zerostate devchain: {error}\n"),
        reports_failure=arguments.supervised,
        failed_exit_code=2,
    )


def _genesis(arguments: argparse.Namespace) -> Genesis:
    genesis = load_genesis(arguments.genesis) if arguments.genesis else Genesis()
    # A node that starts at the same time may make its key first; both get the same.
    keys = [load_or_create_key(each / KEY_FILE) for each in arguments.fund]
    balances = {key.address: FUNDS_WEI for key in keys} | genesis.balances
    code = dict(genesis.code)
    if arguments.contract:
        code[arguments.contract] = channel_contract().runtime_bytecode
    return replace(genesis, balances=balances, code=code)


def address(text: str) -> EthAddress:
    """Return the value of ``--contract``; argparse names this function in its error."""
    return address_from_bytes(bytes.fromhex(text.removeprefix("0x")))


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m zerostate.payment.devchain",
        description="A blockchain for development: JSON-RPC on loopback, one file.",
    )
    parser.add_argument("--db", type=Path, required=True, help="the chain's file")
    parser.add_argument("--port", type=int, default=0, help="0: any free port")
    parser.add_argument("--host", default="127.0.0.1", help="a loopback address")
    parser.add_argument(
        "--genesis",
        type=Path,
        help="chain id, first balances and code, as JSON or TOML",
    )
    parser.add_argument(
        "--contract",
        type=address,
        metavar="ADDRESS",
        help="put the channel contract there",
    )
    parser.add_argument(
        "--fund",
        type=Path,
        action="append",
        default=[],
        metavar="DIR",
        help="give money to the payment key in a node's data directory; may be repeated",
    )
    parser.add_argument(
        "--supervised",
        action="store_true",
        help="for a program that starts it: report a failure as a line of JSON, too",
    )
    return parser


if __name__ == "__main__":
    sys.exit(main())
