"""Authentication and authorization: tokens, client certificates and their rights."""
