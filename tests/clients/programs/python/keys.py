"""Uses keys and a session with py-consul. Its transactions lack the token."""

import consul

client = consul.Consul()
kv, session, key = client.kv, client.session, "python/é b+c"
assert kv.get(key)[1] is None
assert kv.put(key, b"\xff", cas=0, flags=2**63)
assert not kv.put(key, "2", cas=0)
index, pair = kv.get(key)
assert (pair["Value"], pair["Flags"]) == (b"\xff", 2**63)
assert kv.get(key, index=index, wait="1ms") == (index, pair)
assert kv.get("", keys=True, separator="/")[1] == ["python/"]

own = session.create(ttl=60, lock_delay=0, behavior="delete")
assert kv.put(key, None, acquire=own)
assert kv.get("python/", recurse=True)[1][0]["Session"] == own
assert session.renew(own) == session.info(own)[1] == session.list()[1][0]
assert session.destroy(own)
assert kv.get(key, index=index)[1] is session.info(own)[1] is None
assert kv.delete("python/", recurse=True)
