"""The requests of services and endpoints: their rates, outcomes and durations."""
