"""Diagnoses that query a store: error origins, error groups, findings and comparisons.

They select the spans, and leave the analysis of those spans to `zerostate.trace_analysis`.
"""
