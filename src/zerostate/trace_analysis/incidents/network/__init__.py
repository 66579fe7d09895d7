"""The task network in conventional terms, so that the same detection applies to it."""
