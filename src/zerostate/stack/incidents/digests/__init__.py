"""The stored digests of periods, from which error groups and findings are added up."""
