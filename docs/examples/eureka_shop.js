const { Eureka } = require("eureka-js-client");

const port = Number(process.argv[2]);
const client = new Eureka({
  requestMiddleware: (request, send) => send({ ...request, timeout: 2000 }),
  instance: {
    app: "shop",
    vipAddress: "shop",
    instanceId: `shop-${port}`,
    hostName: "127.0.0.1",
    ipAddr: "127.0.0.1",
    port: { $: port, "@enabled": true },
    dataCenterInfo: { "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", name: "MyOwn" },
    leaseInfo: { renewalIntervalInSecs: 1, durationInSecs: 5 },
  },
  eureka: {
    serviceUrls: {
      default: [
        "http://eureka:TOKEN@localhost:8100/eureka/apps/",
        "http://eureka:TOKEN@localhost:8110/eureka/apps/",
        "http://eureka:TOKEN@localhost:8120/eureka/apps/",
      ],
    },
    heartbeatInterval: 1000,
    registryFetchInterval: 1000,
  },
});
for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, () => client.stop(() => process.exit()));

let known;
client.start((error) => {
  if (error) throw error;
  setInterval(() => {
    const up = client.getInstancesByAppId("shop");
    const ports = JSON.stringify(up.map((instance) => instance.port.$).sort());
    if (ports !== known) console.log(ports);
    known = ports;
  }, 50);
});
