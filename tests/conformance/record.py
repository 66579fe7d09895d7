"""The command that records setups of the conformance suite: `make conformance`."""

import argparse
import logging
import os
import signal
import subprocess
import sys

from conformance.recorder.building import build, install_broker
from conformance.recorder.recording import record
from conformance.setups import load_setups


def main() -> None:
    known = load_setups()
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("setups", nargs="*", help=f"default: {' '.join(known)}")
    parser.add_argument("--quick", action="store_true", help="skip the outage")
    parser.add_argument("--build-only", action="store_true", help="do not record")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if unknown := set(arguments.setups) - set(known):
        parser.error(f"unknown setups {sorted(unknown)}; choose from {list(known)}")
    setups = [known[name] for name in arguments.setups or known]
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")

    if not arguments.isolated:
        install_broker()
        build(setups)
        if arguments.build_only:
            return
        command = ["unshare", "--net", sys.executable, *sys.orig_argv[1:], "--isolated"]
        os.execvp(command[0], command)

    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if failed := record(setups, with_outage=not arguments.quick):
        sys.exit(f"Not recorded: {' '.join(failed)}")


if __name__ == "__main__":
    main()
