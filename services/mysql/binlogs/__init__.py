"""Reads binary logs, and what decides whether their transactions can be saved or undone."""
