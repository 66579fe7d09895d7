"""The kinds of destinations, and the request bodies that each expects."""
