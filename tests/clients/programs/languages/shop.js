// An instance of `shop` that answers with its port, and calls `shop` by name at /call.
const { createServer } = require("node:http");
const { call } = require("./registry.js");

// Without arguments it runs in a container.
const [port, host] = process.argv[2] ? [process.argv[2], "127.0.0.1"] : ["9000", "0.0.0.0"];
createServer(async (request, out) => {
  try {
    out.end(request.url === "/call" ? await (await call("shop", "/")).text() : port);
  } catch (error) {
    console.error(error);
    out.writeHead(500).end();
  }
}).listen(port, host);
