"""A script that runs the commands of a release in forks of one process.

Imports take most of the time of a command, and are done only once. The release's interpreter
runs this file, which therefore imports nothing from the tests. Each line of input is a JSON
array of arguments. After "ready", each line of output is an array of the exit code and the
command's standard output.
"""

import gc
import json
import os
import sys
from importlib import import_module

_PRELOADED = (
    "zerostate.cli.main",
    "zerostate.node.app",
    "zerostate.payment.chain._web3",
)


def main() -> int:
    """Serve until the input ends. A fork returns the exit code of its command."""
    gc.disable()
    for name in _PRELOADED:
        import_module(name)
    gc.freeze()
    gc.enable()
    sys.stdout.write("ready\n")
    sys.stdout.flush()
    while line := sys.stdin.readline():
        reader, writer = os.pipe()
        if not (pid := os.fork()):
            os.dup2(os.open(os.devnull, os.O_RDONLY), sys.stdin.fileno())
            os.dup2(writer, sys.stdout.fileno())
            sys.argv = ["zerostate", *json.loads(line)]
            # Otherwise the workers of a task runner would import this file.
            del sys.modules["__main__"].__file__
            return import_module("zerostate.cli").entry_point()
        os.close(writer)
        with os.fdopen(reader) as pipe:
            output = pipe.read()
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        sys.stdout.write(json.dumps([code, output]) + "\n")
        sys.stdout.flush()
    return 0


if __name__ == "__main__":
    sys.exit(main())
