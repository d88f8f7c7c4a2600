"""The tokens that the cluster stores."""
