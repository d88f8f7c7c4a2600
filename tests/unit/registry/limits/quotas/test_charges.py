"""The charges for the part of a reserve that is taken."""

from registry.limits.quotas.charges import MAX_USERS, Charges


def test_replacements_do_not_take_over_the_charge_of_a_leak():
    charges = Charges()
    charges.add("leak", 100)
    charges.settle(excess=100)

    for _ in range(3):
        charges.add("rollout", 5_000)
        assert charges.of("rollout", excess=102) == 2
        charges.settle(excess=100)

    assert (charges.of("leak", 100), charges.of("rollout", 100)) == (100, 0)


def test_a_purge_releases_the_charge():
    charges = Charges()
    charges.add("leak", 100)
    charges.settle(excess=100)

    assert charges.of("leak", excess=40) == 40
    charges.settle(excess=-500)
    assert (charges.of("leak", excess=0), charges.given) == (0, 0)


def test_a_crowd_of_users_does_not_make_it_forget_the_heaviest():
    charges, excess = Charges(), 100
    charges.add("leak", excess)
    for turn in range(3):
        for number in range(2 * MAX_USERS):
            charges.add(f"{turn}.{number}", 1)
        charges.settle(excess := excess + 2 * MAX_USERS)

    assert charges.of("leak", excess) == 100
