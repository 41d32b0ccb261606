"""Trials of clusters as people have them, whose DBA does what ``show`` prints."""
