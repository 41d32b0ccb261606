"""One module per migration. A released migration must never change."""
