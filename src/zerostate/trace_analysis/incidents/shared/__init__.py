"""What every stage uses: thresholds, the sentences of a diagnosis, and the log of decisions."""
