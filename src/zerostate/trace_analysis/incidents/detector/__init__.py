"""Detection: the times at which latency, failures or traffic differ from their healthy past."""
