// The map of who calls whom.

import { html } from "./dom.js";

export const MapPage = () => html`<h1 tabindex="-1">Map</h1>`;
