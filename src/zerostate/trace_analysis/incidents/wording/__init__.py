"""Facts, and the templates that turn them into sentences."""
