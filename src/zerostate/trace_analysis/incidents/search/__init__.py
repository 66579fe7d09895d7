"""The search for the causes that explain the impact."""
