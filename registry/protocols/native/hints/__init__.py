"""Corrects requests that are nearly right, and says what is wrong with others."""
