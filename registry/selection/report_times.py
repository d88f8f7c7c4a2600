"""When callers report their successes; see ``routing.outcomes.deferrals``."""

# The longest time that a caller holds back the report of a success: SUCCESS_S normally,
# and DEFER_S while a busy replica allows it to defer its reports.
SUCCESS_S, DEFER_S = 5.0, 20.0
# The request header with which a watch stream asks for an event whenever its caller
# must stop deferring reports.
DEFERS_HEADER = "X-Registry-Defers"
