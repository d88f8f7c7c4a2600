// What has just happened to the services: GET /history.

import { useAnswer } from "./answer.js";
import { useCatalog } from "./catalog.js";
import { html, useMemo, useState } from "./dom.js";
import { changeOf } from "./history.js";
import { link } from "./router.js";
import { may } from "./session.js";
import { Mark, Since, address, plural } from "./words.js";

const FIRST = 10;
const ASKED = 200;

// Consecutive changes of one service with the same result and cause become one line.
function grouped(lines) {
  const groups = [];
  for (const line of lines) {
    const last = groups.at(-1);
    const isSame = last && ["service_name", "to", "cause"].every((field) => last.line[field] === line[field]);
    if (isSame) last.count += 1;
    else groups.push({ line, count: 1 });
  }
  return groups;
}

export function Changes() {
  const { query, picture, tooMany } = useCatalog();
  const mayAsk = query || may("discover");
  const { body, refused } = useAnswer(!mayAsk ? "" : `history?${new URLSearchParams([...new URLSearchParams(query), ["limit", ASKED]])}`, picture.lastId, tooMany ? 5_000 : undefined);
  const [isWhole, setWhole] = useState(false);
  const lines = useMemo(() => grouped(body?.history ?? []), [body]);
  if (!mayAsk) return null;
  return html`
    <section class="card" aria-label="Latest changes">
      <h2>Latest changes</h2>
      ${refused && html`<p class="refused">Newer changes cannot be shown: ${refused.message}.</p>`}
      ${!lines.length && !refused && html`<p class="dim">${body ? "Nothing has changed yet." : "Loading …"}</p>`}
      <ol class="history">${lines.slice(0, isWhole ? undefined : FIRST).map(({ line, count }) => {
        const [level, word, cause] = changeOf(line);
        return html`
          <li key=${`${line.index} ${line.service_name} ${line.service_id} ${line.host} ${line.port} ${line.to}`}>
            <${Since} time=${line.at} />
            <${Mark} level=${level}>${word}<//>
            <span><a href=${link(["services", line.service_name])}>${line.service_name}</a>${" "}${count > 1 ? plural(count, "instance") : line.service_id && html`<a class="dim" href=${link(["services", line.service_name, line.service_id])}>${address(line)}</a>`}</span>
            <span class="dim">${cause}</span>
          </li>`;
      })}</ol>
      ${lines.length > FIRST && html`
        <button type="button" onClick=${() => setWhole(!isWhole)}>${isWhole ? "Show less" : "Show more"}</button>`}
      ${isWhole && html`<p class="dim">Each service's page shows its last 50 changes.</p>`}
    </section>`;
}
