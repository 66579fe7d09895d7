"""The reading of a single span, whichever instrumentation sent it."""
