"""The stored digests of periods, from which error groups, findings and queries are added up."""
