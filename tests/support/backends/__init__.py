"""The databases that hold the store, and elections on them."""
