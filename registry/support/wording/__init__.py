"""Puts things into words for people: times, lists, and hidden secrets."""
