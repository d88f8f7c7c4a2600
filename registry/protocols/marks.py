"""The keys in the metadata that mark what `registry import` has registered."""

# On a copy here. Its value begins with the address of the source.
COPY_MARK = "registry-import"
# On what --both-ways has registered at the source. Its value is the id of our cluster.
EXPORT_MARK = "registry-export"
