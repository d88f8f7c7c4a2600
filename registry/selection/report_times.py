"""When callers report their successes; see ``routing.outcomes.deferrals``."""

# The longest wait of a success at a prompt caller, and at one that may defer it.
SUCCESS_S, DEFER_S = 5.0, 20.0
# The header with which a stream asks for the events that end deferrals.
DEFERS_HEADER = "X-Registry-Defers"
