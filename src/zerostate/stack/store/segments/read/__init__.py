"""The read path: snapshots, segment pruning and SQL generation."""
