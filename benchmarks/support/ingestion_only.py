"""An entry point like `python -m zerostate.stack`, for a stack that evaluates no incidents.

Evaluation runs in rounds, on a timer. A measurement of a few seconds would include either
none of its cost or that of all earlier spans, by chance. `soak.py` measures the whole stack.
"""

import sys

from zerostate.stack.__main__ import main
from zerostate.stack.server.process_setup import prepare_process


async def _run_no_rounds(_scheduler: object) -> None:
    return


if __name__ == "__main__":
    # As in the product, this must precede the import of Arrow.
    prepare_process()
    from zerostate.stack.derived.scheduler import Scheduler

    Scheduler.run = _run_no_rounds
    sys.exit(main())
