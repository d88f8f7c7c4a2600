"""Makes certificates, for `registry certificate` and for the Helm chart."""
