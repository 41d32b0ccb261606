"""Reads what a server's clients are doing, and what they may do."""
