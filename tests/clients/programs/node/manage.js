// Changes one instance of `shop` with the npm package consul: `manage.js ACTION ID [PORT]`.
const Consul = require("consul");

const [action, id, port] = process.argv.slice(2);
const [host, registryPort] = process.env.CONSUL_HTTP_ADDR.split(":");
const defaults = { token: process.env.CONSUL_HTTP_TOKEN };
const { service } = new Consul({ host, port: registryPort, defaults }).agent;
const actions = {
  register: () => service.register({
    name: "shop", id, address: "127.0.0.1", port: Number(port),
    check: { http: `http://127.0.0.1:${port}/health`, interval: "1s", timeout: "1s" },
  }),
  deregister: () => service.deregister(id),
  "begin-maintenance": () => service.maintenance({ id, enable: true, reason: "new disk" }),
  "end-maintenance": () => service.maintenance({ id, enable: false }),
};
actions[action]();
