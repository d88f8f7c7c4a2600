"""When callers report their successes; see ``routing.outcomes.deferrals``."""

# The longest time that a caller holds back the report of a success: SUCCESS_S normally,
# and DEFER_S while a busy replica allows it to defer its reports.
SUCCESS_S, DEFER_S = 5.0, 20.0
# A caller that may delay its reports of successes sends this header when it opens a
# watch stream. The replica then sends an event on that stream whenever the caller must
# stop delaying its reports.
DEFERS_HEADER = "X-Registry-Defers"
