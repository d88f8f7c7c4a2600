"""Our frequent requests, as the fast path answers them."""
