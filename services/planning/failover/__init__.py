"""Plans failovers and repairs: ranks candidates, and builds the steps or a refusal."""
