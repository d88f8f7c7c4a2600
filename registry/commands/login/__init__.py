"""A person's login at the company's OpenID provider, for the command line."""
