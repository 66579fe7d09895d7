"""The wasmtime integration, imported only by worker processes.

The exception is `~zerostate.execution.module_check`, which imports it on demand. The
``settings`` module does not import wasmtime, so a node can report the engine version
and configuration hash without loading the engine.
"""
