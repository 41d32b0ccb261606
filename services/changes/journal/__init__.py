"""Writes and reads the journal from which a change is resumed, rolled back or explained."""
