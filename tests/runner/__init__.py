"""The program behind ``scripts/test``: runs pytest in parts, records progress and cleans up afterwards."""
