// `serve PORT` echoes a body and its trailers, only by HTTP/2. `call URL PATH TYPE [LENGTH]` prints what
// comes back. With LENGTH, both directions have a Content-Length.
const http2 = require("node:http2");

const [mode, where, path, type, length] = process.argv.slice(2);
if (mode === "serve") {
  http2
    .createServer()
    .listen(Number(where), "127.0.0.1")
    .on("stream", (stream, headers) => {
      let trailers = {};
      stream.on("trailers", (sent) => (trailers = sent));
      stream.on("wantTrailers", () => stream.sendTrailers(trailers));
      stream.respond({ ":status": 200, "content-length": headers["content-length"] }, { waitForTrailers: true });
      stream.pipe(stream);
    });
} else {
  const session = http2.connect(where);
  const headers = { ":method": "POST", ":path": path, "content-type": type, "content-length": length };
  const call = session.request(headers, { waitForTrailers: true });
  let [body, sum] = ["", ""];
  call.on("response", (got) => (process.exitCode = Number(got["content-length"] !== length)));
  call.write("a");
  call.once("data", () => call.end("b"));
  call.on("data", (piece) => (body += piece));
  call.on("wantTrailers", () => call.sendTrailers({ sum: "7" }));
  call.on("trailers", (got) => (sum = got.sum));
  call.on("close", () => session.close(() => console.log(body, sum)));
}
