"""Responders that simulate thousands of database servers, for ``scripts/bench fleet``."""
