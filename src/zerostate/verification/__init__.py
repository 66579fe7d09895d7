"""Verification of a task's trace against its signed receipt and payments.

Shared by the CLI and the stack. The package performs no I/O and reads no clock.
"""
