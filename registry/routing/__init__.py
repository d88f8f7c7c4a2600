"""A replica's part in calls: picks, reports, breakers, policies, traffic, canaries."""
