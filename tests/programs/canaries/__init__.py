"""Simulates whole releases in virtual time, to count the wrong verdicts.

    kinds      the table of equal and of bad versions, and what disturbs them
    scenario   one service, its traffic and its schedule, drawn from a seed
    callers    the library's picks, retries, trial calls and reports
    replicas   the registry's parser, breakers, counters, judge and planner
    release    runs one scenario, with the decisions of `registry canary --steps`
    results    the table for the manual, and its bounds

Only the instances, HTTP and Raft are simulated. `make canaries ARGS=--help` says more.
"""
