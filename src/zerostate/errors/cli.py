"""Errors in CLI output and child processes."""

from zerostate.errors.base import ZeroStateError


class OutputError(ZeroStateError):
    """Writing to standard output failed; the output may be partial."""

    code = "output"


class ProcessError(ZeroStateError):
    """A child process failed."""

    code = "process"


class PortInUseError(ProcessError):
    """The listen port is already in use."""

    code = "port_in_use"


class NodeNotRunningError(ProcessError):
    """No node responds on the control socket."""

    code = "node_not_running"
