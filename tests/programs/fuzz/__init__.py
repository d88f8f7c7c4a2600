"""Bytes that others write, changed at random: whatever reads them refuses by its word.

``make fuzz MINUTES=n`` hunts with new seeds; what it finds is kept in ``found/``, and
stays a test for good. ``tests/fuzz`` runs a few changes of each kind, always the same.

    samples -> mutations -> targets (a table: the reader, and how it may refuse) -> hunt
"""
