"""Defines the values that the store keeps: recoveries, registrations and cluster records."""
