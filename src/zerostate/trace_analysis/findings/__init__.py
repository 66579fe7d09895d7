"""The detectors of performance problems in one trace."""
