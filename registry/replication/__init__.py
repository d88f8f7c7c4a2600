"""Joins the state machines to the replicated log: proposals, backups and upgrades."""
