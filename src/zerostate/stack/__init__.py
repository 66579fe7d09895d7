"""The tracing stack: one process that receives, stores and displays traces and logs.

It never imports the peer network; the two communicate only over OTLP.
"""
