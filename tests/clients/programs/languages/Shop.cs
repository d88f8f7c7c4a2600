// An instance of `shop` that answers with its port, and calls `shop` by name at /call.
var app = WebApplication.Create();
app.MapGet("/", () => args[0]);
app.MapGet("/call", async () => await (await Registry.Call("shop", "/")).Content.ReadAsStringAsync());
app.Run($"http://127.0.0.1:{args[0]}");
