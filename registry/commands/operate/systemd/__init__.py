"""`registry systemd`: sets up a replica or the hourly backup on this machine."""
