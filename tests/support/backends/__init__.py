"""Backend databases for the store, and leader elections on them."""
