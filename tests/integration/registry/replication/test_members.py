"""Adding and removing members over HTTP."""

from tests.support.api.harness import running


async def test_a_member_is_added_and_removed() -> None:
    async with running() as harness:
        added = await harness.request("PUT", "/cluster/members/d")
        cluster = await harness.get("/cluster")
        removed = await harness.request("DELETE", "/cluster/members/d")
        again = await harness.request("DELETE", "/cluster/members/d")

    assert added.json == {
        "epoch": 2,
        "members": ["a", "b", "c", "d"],
        "joining": ["d"],
    }
    members = cluster.json["members"]
    assert isinstance(members, list)
    assert [member["votes"] for member in members] == [True, True, True, False]
    assert removed.json["members"] == ["a", "b", "c"]
    assert (again.status, again.code) == (404, "unknown_member")


async def test_an_invalid_node_id_is_refused() -> None:
    async with running() as harness:
        answer = await harness.request("PUT", "/cluster/members/-x%20y")

    assert (answer.status, answer.code) == (400, "invalid_field")
