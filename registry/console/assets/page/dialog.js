// One dialog for everything that changes something: it says what will happen, makes the change, and shows the result.

import { html, useEffect, useRef, useState } from "./dom.js";

let show = () => {};
let tell = () => {};

// An element of the body with the id dialog-facts is read aloud when the dialog opens.
// title: a question, "Drain 10.0.0.7:9000?"; body: what will happen, and any form fields; label: the text of the button;
// run(fields): makes the change and returns the success message; isGrave: the change cannot be undone.
export const openDialog = (wanted) => show(wanted);
export const say = (text) => tell(text);

// After a lost answer or a time-out, the change may or may not have been made.
const isUnknown = ({ status, code }) => status === 0 || code === "outcome_unknown";

function Open({ title, body, label, run, isGrave, close }) {
  const box = useRef(null);
  const [state, set] = useState({ isBusy: false, trouble: null });
  useEffect(() => {
    const caller = document.activeElement;
    box.current.showModal();
    return () => caller?.focus?.();
  }, []);
  // Leaving the view closes its dialog, unless a request is in flight whose result must be shown.
  useEffect(() => {
    if (state.isBusy) return undefined;
    addEventListener("hashchange", close);
    return () => removeEventListener("hashchange", close);
  }, [state.isBusy]);
  const submit = async (event) => {
    event.preventDefault();
    set({ isBusy: true, trouble: null });
    try {
      const message = await run(Object.fromEntries(new FormData(event.target)));
      close();
      if (message) say(message);
    } catch (error) {
      set({ isBusy: false, trouble: error });
    }
  };
  const cancelled = (event) => {
    event.preventDefault();
    if (!state.isBusy) close();
  };
  return html`
    <dialog ref=${box} aria-labelledby="dialog-title" aria-describedby="dialog-facts" onCancel=${cancelled}>
      <form onSubmit=${submit} method="dialog">
        <h2 id="dialog-title">${title}</h2>
        ${body}
        ${state.trouble && html`<p class="refused" role="alert">${isUnknown(state.trouble) ? "Result unknown" : "Not done"}: ${state.trouble.message}</p>`}
        <div class="buttons">
          <button type="button" onClick=${close} disabled=${state.isBusy}>Cancel</button>
          <button class=${isGrave ? "grave" : "main"} disabled=${state.isBusy}>${state.isBusy ? "Working …" : label}</button>
        </div>
      </form>
    </dialog>`;
}

export function Dialogs() {
  const [wanted, set] = useState(null);
  const [said, setSaid] = useState("");
  show = set;
  tell = setSaid;
  useEffect(() => {
    if (!said) return undefined;
    const timer = setTimeout(() => setSaid(""), 8_000);
    return () => clearTimeout(timer);
  }, [said]);
  return html`
    <div id="said" role="status">${said && html`<span>${said}</span>`}</div>
    ${wanted && html`<${Open} ...${wanted} close=${() => set(null)} />`}`;
}
