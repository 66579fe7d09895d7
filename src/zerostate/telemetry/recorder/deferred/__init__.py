"""Sampling by outcome: spans wait in memory until it is known whether their work went wrong."""
