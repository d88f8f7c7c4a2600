"""A failed test that has taken a seed prints the variables that repeat it."""

import pytest

from tests.support import seeds
from tests.support.examples import ALL_EXAMPLES


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call):
    report = yield
    if report.failed:
        # With fewer examples, the test might end before the one that has failed.
        more = " ALL_EXAMPLES=true" if ALL_EXAMPLES else ""
        for seed in sorted(seeds.taken):
            report.sections.append(("seed", f"Repeat this test with SEED={seed}{more}"))
    if call.when == "teardown":
        seeds.taken.clear()
    return report
