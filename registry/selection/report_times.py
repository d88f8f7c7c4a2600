"""When callers report their successes; see ``routing.outcomes.deferrals``."""

# The longest time that a caller holds back the report of a success: normally, and if it
# may defer reports.
SUCCESS_S, DEFER_S = 5.0, 20.0
# The request header with which a watch stream asks for the events that end deferrals.
DEFERS_HEADER = "X-Registry-Defers"
