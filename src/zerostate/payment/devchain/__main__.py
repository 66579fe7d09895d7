"""Run a development chain: ``python -m zerostate.payment.devchain --db FILE``.

Standard output follows the `zerostate._base.launcher` protocol; the ready line contains
``url``, ``chain_id`` and ``contract``. Runs until interrupted or terminated, and exits
with code 2 if startup fails.
"""

import argparse
import logging
import sys
from dataclasses import replace
from pathlib import Path
from typing import Final

from zerostate._base.control_characters import EscapingFormatter
from zerostate._base.files import make_key_directory
from zerostate._base.launcher import launch, report_ready
from zerostate.clock import SystemClock
from zerostate.errors import ConfigError
from zerostate.evidence.ethereum import EthAddress, EthKey, address_from_bytes
from zerostate.payment.config import KEY_FILE
from zerostate.payment.contract import channel_contract
from zerostate.payment.devchain import run_until_signalled, serve_devchain
from zerostate.payment.devchain.chain import Genesis, load_genesis
from zerostate.payment.keys.key_file import load_or_create_key

FUNDS_WEI: Final = 10**18
"""Balance granted by ``--fund``: 1,000 times what the demo spends on deposit and gas."""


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
    keys = [_key_in(data_dir) for data_dir in arguments.fund]
    balances = {key.address: FUNDS_WEI for key in keys} | genesis.balances
    code = dict(genesis.code)
    if arguments.contract:
        code[arguments.contract] = channel_contract().runtime_bytecode
    return replace(genesis, balances=balances, code=code)


def _key_in(data_dir: Path) -> EthKey:
    """Return a node's payment key, even if that node has never been started."""
    try:
        make_key_directory(data_dir)
    except OSError as exc:
        raise ConfigError(f"--fund: {data_dir}: {exc.strerror}") from exc
    # A node that starts concurrently may create the key first; both then load the same
    # key.
    return load_or_create_key(data_dir / KEY_FILE)


def address(text: str) -> EthAddress:
    """Parse ``--contract``; argparse shows this function's name in its error message."""
    return address_from_bytes(bytes.fromhex(text.removeprefix("0x")))


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m zerostate.payment.devchain",
        description="Run a single-file development blockchain with JSON-RPC on loopback.",
    )
    parser.add_argument(
        "--db", type=Path, required=True, help="path of the chain database"
    )
    parser.add_argument(
        "--port", type=int, default=0, help="port to listen on (default: any free port)"
    )
    parser.add_argument(
        "--host", default="127.0.0.1", help="loopback address to listen on"
    )
    parser.add_argument(
        "--genesis",
        type=Path,
        help="JSON or TOML file with the chain id, initial balances and code",
    )
    parser.add_argument(
        "--contract",
        type=address,
        metavar="ADDRESS",
        help="predeploy the channel contract at this address",
    )
    parser.add_argument(
        "--fund",
        type=Path,
        action="append",
        default=[],
        metavar="DIR",
        help="fund the payment key in a node's data directory (repeatable)",
    )
    parser.add_argument(
        "--supervised",
        action="store_true",
        help="also report startup failures as a JSON line, for a parent process",
    )
    return parser


if __name__ == "__main__":
    sys.exit(main())
