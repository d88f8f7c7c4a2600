"""What the catalog stores about instances, their checks and their machines."""
