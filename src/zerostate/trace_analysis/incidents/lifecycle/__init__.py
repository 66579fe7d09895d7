"""From episodes to incidents with a lasting identity and stored transitions."""
