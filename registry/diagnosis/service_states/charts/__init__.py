"""The charts of a service's last hour: instances, calls, releases and outages."""
