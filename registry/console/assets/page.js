// The console at GET /. It is a client like any other: everything that it shows and does goes through the public API.

import { start } from "./page/app.js";

start(document.getElementById("app"));
