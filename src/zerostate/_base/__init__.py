"""Internal building blocks shared by the network and the stack."""
