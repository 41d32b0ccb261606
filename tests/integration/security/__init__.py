"""The protections of a node, each shown with its setting off and on."""
