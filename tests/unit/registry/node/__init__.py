"""How one replica is put together: files, certificates, garbage collection."""
