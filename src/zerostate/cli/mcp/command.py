"""``zerostate mcp``: the command's definition and options."""

from zerostate.cli.options import DEFAULT_UI_URL, StackUrl, Verbose


def mcp(
    url: StackUrl = DEFAULT_UI_URL,
    _verbose: Verbose = False,
) -> int:
    """Serve read-only trace queries to AI assistants.

    Runs a Model Context Protocol (MCP) server on standard input and output. It is
    normally started by the assistant.
    """
    from zerostate.cli.mcp.server import serve  # noqa: PLC0415  # keeps --help fast

    return serve(url)
