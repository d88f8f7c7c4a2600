"""The console: a page that shows the cluster live, and changes it."""
