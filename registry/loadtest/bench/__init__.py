"""`registry bench`: plays a platform, and finds how large it may be."""
