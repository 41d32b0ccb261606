"""Real and misbehaving database servers, and their clients."""
