"""The write path: write-ahead log, memtable, compaction, retention and recovery."""
