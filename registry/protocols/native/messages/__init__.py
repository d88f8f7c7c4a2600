"""Request bodies and options in, response bodies out."""
