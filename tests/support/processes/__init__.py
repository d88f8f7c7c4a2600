"""Commands and altered replicas as processes. bench/launchers/ starts clusters."""
