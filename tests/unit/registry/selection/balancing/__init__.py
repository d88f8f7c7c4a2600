"""Tests of balancing policies: common rules, and each one by itself."""
