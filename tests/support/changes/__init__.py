"""Recoveries and operations on real servers, without a whole node."""
