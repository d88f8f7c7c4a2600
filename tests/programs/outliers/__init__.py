"""Simulates sick instances and harmless troubles, with the real routing code.

    make outliers ARGS="[--seeds N] [WORD...]"

It prints the mean results of the cases whose names have all the words. The replicas
and callers are those of ``tests.programs.canaries``.
"""
