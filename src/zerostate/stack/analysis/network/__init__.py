"""The peer network as its spans tell of it: connections, clocks, and gossip."""
