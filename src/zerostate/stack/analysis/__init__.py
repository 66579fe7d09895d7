"""Analyses of query results, independent of HTTP."""
