"""The control API of a running node."""
