"""Where a call goes and when it is retried, in replicas and in the library. Pure."""
