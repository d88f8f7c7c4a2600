"""What the catalog stores about the policies of services."""
