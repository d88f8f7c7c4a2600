"""Corrects small mistakes in requests, and explains the mistakes it cannot correct."""
