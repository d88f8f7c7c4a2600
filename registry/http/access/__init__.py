"""Authentication and authorization: tokens, client certificates and permissions."""
