"""Commands that manage a node and its peers, guilds, channels and payment key."""
