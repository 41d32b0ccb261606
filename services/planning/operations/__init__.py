"""Plans the operations that users request: takeovers, moves and single-server controls."""
