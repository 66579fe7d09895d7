"""Commands that run and submit tasks and verify receipts."""
