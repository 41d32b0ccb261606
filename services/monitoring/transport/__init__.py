"""Carries poll reports from the probes, and topology updates to the gateways."""
