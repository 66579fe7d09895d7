"""The Model Context Protocol server, whose tools return the text of the commands."""
