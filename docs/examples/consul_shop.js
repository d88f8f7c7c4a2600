const { setTimeout: sleep } = require("node:timers/promises");
const Consul = require("consul");

const port = Number(process.argv[2]);
const id = `shop-${port}`;
const defaults = { token: process.env.CONSUL_HTTP_TOKEN, timeout: 2000 };
const replicas = process.env.SERVICE_REGISTRY_URL.split(",").map(
  (url) => new Consul({ baseUrl: `${url}/v1`, defaults }),
);
let current = 0;
let stopping = false;

async function write(request) {
  for (const _ of replicas) {
    try {
      await request(replicas[current].agent);
      return true;
    } catch (error) {
      console.error("registry:", error.message);
      current = (current + 1) % replicas.length;
    }
  }
  return false;
}

function watch(at) {
  const options = { service: "shop", passing: true, wait: "5s", timeout: 7000 };
  const watcher = replicas[at].watch({ method: replicas[at].health.service, options });
  watcher.on("change", (entries) => console.log(JSON.stringify(entries.map((entry) => entry.Service.Port))));
  watcher.on("error", (error) => {
    console.error("registry:", error.message);
    watcher.end();
    setTimeout(watch, 500, (at + 1) % replicas.length);
  });
}

async function keepRegistered() {
  const service = { name: "shop", id, address: "127.0.0.1", port, check: { ttl: "5s" } };
  let registered = false;
  while (!stopping) {
    if (!registered) await write((agent) => agent.service.register(service));
    registered = await write((agent) => agent.check.pass(`service:${id}`));
    await sleep(1000);
  }
  await write((agent) => agent.service.deregister(id));
}

for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, () => (stopping = true));
watch(0);
keepRegistered().then(() => process.exit());
