"""Codecs and verification for signed evidence: envelopes, receipts and channel states.

The package performs no I/O and reads no clock. Nodes use it to create evidence, and the
stack uses it to verify evidence independently of span attributes.
"""
