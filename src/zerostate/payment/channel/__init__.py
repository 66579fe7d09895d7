"""Operations on one channel, for both of its parties."""
