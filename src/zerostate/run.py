"""``python -m zerostate.run``: the same as ``zerostate run``."""

import sys

from zerostate.cli.run.entry import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:], own_python=True))
