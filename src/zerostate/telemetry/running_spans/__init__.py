"""Reports of the spans that are still open."""
