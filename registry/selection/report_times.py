"""When callers report their successes; see ``routing.outcomes.deferrals``."""

# The longest time that a caller holds back the report of a success: SUCCESS_S normally,
# and DEFER_S while a busy replica allows it to defer its reports.
SUCCESS_S, DEFER_S = 5.0, 20.0
# With this request header, a watch stream asks to get an event whenever the caller must
# stop deferring its reports.
DEFERS_HEADER = "X-Registry-Defers"
