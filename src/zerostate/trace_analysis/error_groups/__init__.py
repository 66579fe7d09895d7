"""The origin of the error in one trace, and the fingerprint that groups it with others."""
