"""The commands that find out what is wrong."""
