"""Tests of locks and elections."""
