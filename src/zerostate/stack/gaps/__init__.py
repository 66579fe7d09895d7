"""The gaps in the telemetry of services, which are computed on demand."""
