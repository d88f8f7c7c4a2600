"""The rules for the fields of a registration, which every protocol applies."""
