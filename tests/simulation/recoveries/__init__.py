"""Runs the product's recovery logic against simulated servers and a virtual clock."""
