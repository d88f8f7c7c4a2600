"""One replica's answer to `registry why`."""
