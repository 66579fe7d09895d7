"""The continuous evaluation of incidents, and its stored results."""
