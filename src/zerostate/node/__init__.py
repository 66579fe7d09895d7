"""A network peer: layer wiring, the control API and the task lifecycle.

A node receives commands on its control socket and messages from other peers, and
exports spans through `zerostate.telemetry`.
"""
