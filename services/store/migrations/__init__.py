"""The schema migrations. Only ``services.store.migrate`` runs them."""
