"""Defines the JSON types of the HTTP API, serializes objects to them, and parses instances from them."""
