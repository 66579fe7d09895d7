"""ClickHouse backend, using the schema of the OpenTelemetry Collector's exporter.

Any number of Collectors and ZeroState instances can share the same tables.
"""
