"""The replica's side of syncs and links. ``registry.copying`` has their processes."""
