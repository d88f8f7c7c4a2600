// A line to copy with one click, such as a command.

import { html, useEffect, useRef, useState } from "./dom.js";

const SAID_MS = 3_000;

async function copied(element, text) {
  try {
    await navigator.clipboard.writeText(text); // browsers have it under https and on localhost only
    return true;
  } catch {
    getSelection().selectAllChildren(element);
    return document.execCommand("copy");
  }
}

// what: what the text is, for the button's name: "Copy the command".
export function Copyable({ text, what = "the command" }) {
  const line = useRef(null);
  const [said, say] = useState("");
  useEffect(() => {
    if (!said) return undefined;
    const timer = setTimeout(() => say(""), SAID_MS);
    return () => clearTimeout(timer);
  }, [said]);
  // If the browser refuses, the text is selected, and the keyboard copies it.
  const copy = async () => say(await copied(line.current, text) ? "Copied" : "Press Ctrl+C");
  return html`
    <div class="copyable">
      <pre ref=${line} tabindex="0" aria-label=${what}>${text}</pre>
      <button type="button" aria-label=${`Copy ${what}`} onClick=${copy}>Copy</button>
      <span class="dim" role="status">${said}</span>
    </div>`;
}
