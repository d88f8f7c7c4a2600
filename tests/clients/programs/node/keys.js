// Uses keys, a session and a transaction with the npm package consul. It fails at a wrong answer.
const assert = require("node:assert/strict");
const Consul = require("consul");

async function main() {
  const { hostname: host, port, protocol } = new URL(process.env.CONSUL_HTTP_ADDR);
  const defaults = { token: process.env.CONSUL_HTTP_TOKEN };
  const secure = protocol === "https:";
  const { kv, session, transaction } = new Consul({ host, port, secure, defaults });
  const key = "node/é b+c";
  assert.equal(await kv.get(key), undefined);
  assert.equal(await kv.set({ key, value: "1", cas: 0 }), true);
  assert.ok(!(await kv.set({ key, value: "2", cas: 0 })));
  const { Value, ModifyIndex } = await kv.get(key);
  assert.equal(Value, "1");
  assert.deepEqual(await kv.keys({ separator: "/" }), ["node/"]);

  const changed = kv.get({ key, index: ModifyIndex });
  const { ID } = await session.create({ ttl: "60s", lockdelay: "0s", behavior: "delete" });
  assert.equal(await kv.set({ key, value: "3", acquire: ID }), true);
  assert.equal((await changed).Session, ID);
  assert.equal(String(await kv.get({ key, raw: true })), "3");
  assert.deepEqual(await session.renew(ID), [await session.get(ID)]);
  const check = { KV: { Verb: "check-session", Key: key, Session: ID } };
  assert.equal((await transaction.create([check])).Results[0].KV.LockIndex, 1);
  await session.destroy(ID);
  assert.equal(await kv.get({ key: "node/", recurse: true }), undefined);
  await kv.del({ key: "node/", recurse: true });
}

main();
