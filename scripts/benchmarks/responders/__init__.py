"""Responders that stand for thousands of database servers; used by ``scripts/bench fleet``."""
