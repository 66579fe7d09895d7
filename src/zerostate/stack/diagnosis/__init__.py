"""Diagnoses that query a store: error origins, error groups, findings and comparisons."""
