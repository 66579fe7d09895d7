"""Where the time of a trace was spent: clock skew, the critical path, self time and stack samples."""
