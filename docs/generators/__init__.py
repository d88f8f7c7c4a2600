"""Programs that write the manual's tables, pictures and site. They are not shipped."""
