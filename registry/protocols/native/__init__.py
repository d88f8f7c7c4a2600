"""The registry's own HTTP API, compatible with the registry that preceded this one."""
