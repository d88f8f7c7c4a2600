// Socket.IO with its defaults: `chat.js serve NAME PORT`, or `chat.js call URL [cookies]`.
const [role, ...words] = process.argv.slice(2);

function serve(name, port) {
  const server = require("node:http").createServer((_, response) => response.end(JSON.stringify({ name })));
  require("socket.io")(server).on("connection", (socket) => socket.on("name", (reply) => reply(name)));
  server.listen(port, "127.0.0.1");
}

// Polls first, then asks over the WebSocket.
async function call(url, cookies) {
  const options = { forceNew: true, reconnection: false, withCredentials: Boolean(cookies) };
  const socket = require("socket.io-client")(url, options);
  await new Promise((resolve, reject) => {
    socket.io.engine.on("upgrade", resolve).on("upgradeError", reject).on("close", reject);
  });
  await socket.emitWithAck("name");
  socket.close();
}

if (role === "serve") serve(...words);
else for (let i = 0; i < 20; i++) call(...words);
