"""The Leader actor, which takes part in leader election and runs recoveries."""
