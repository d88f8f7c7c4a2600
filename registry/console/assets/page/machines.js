import { html } from "./dom.js";
export const Machines = () => html`<h1 tabindex="-1">Machines</h1>`;
