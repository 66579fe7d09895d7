"""The search for the fewest causes that explain all slow and failed requests."""
