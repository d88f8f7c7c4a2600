"""Applies the commands of elections to a catalog driver, as the log would."""

from registry.state.keys.records import Terms, Tie
from registry.state.locks.commands import BreakLock, ExpireLocks, ReleaseLock, TakeLock
from tests.support.catalog_driver import CatalogDriver


def lead(driver: CatalogDriver, name: str, service_id: str, at_ms: int) -> None:
    """Let a registration take the lead of its service."""
    terms = Terms(15.0, ties=(Tie(service_id, listed_in=name),), owner="/me")
    taken = driver.apply(
        TakeLock(session_id=f"leader:{name}", terms=terms, at_ms=at_ms)
    )
    assert not taken.code, taken


def end_lead(driver: CatalogDriver, name: str, how: str, at_ms: int) -> None:
    """``how`` is the cause, such as "released"."""
    lock = f"leader:{name}"
    held = driver.machine.locks.store.sessions[lock]
    now = {"seen": driver.index, "at_ms": at_ms}
    commands = {
        "released": ReleaseLock(name=lock, owner="/me", at_ms=at_ms),
        "broken": BreakLock(name=lock, fence=held.created_at, at_ms=at_ms),
        "not_renewed": ExpireLocks(silent=((lock, held.renewed_at),), **now),
        "not_listed": ExpireLocks(failed=(lock,), **now),
    }
    driver.apply(commands[how])
