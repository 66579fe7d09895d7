"""The detection of changes in summaries, and their progress until they end."""
