"""Tests of the states, sentences and forecasts that the web UI shows."""
