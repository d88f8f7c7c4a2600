// What the API says of one thing, kept fresh: asked again after each change, and now and then without one.

import { ask } from "./api.js";
import { useEffect, useRef, useState } from "./dom.js";

const LEAST_MS = 2_000; // between two questions, however much changes

export class Question {
  constructor(path, everyMs, tell) {
    Object.assign(this, { path, everyMs, tell, leastMs: LEAST_MS, askedAt: -LEAST_MS, isBusy: false, isOutdated: false, isOver: false });
  }

  soon() {
    this.isOutdated = true;
    if (!this.isBusy) this.wait(Math.max(0, this.askedAt + this.leastMs - performance.now()));
  }

  wait(ms) {
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.ask(), ms);
  }

  async ask() {
    Object.assign(this, { askedAt: performance.now(), isBusy: true, isOutdated: false });
    const heard = await ask(this.path).then(({ body, headers }) => ({ body, headers, refused: null }), (refused) => ({ refused }));
    this.isBusy = false;
    if (this.isOver) return;
    this.tell({ ...heard, at: Date.now(), askedAt: this.askedAt });
    if (this.isOutdated) this.soon();
    else this.wait(this.everyMs);
  }

  end() {
    this.isOver = true;
    clearTimeout(this.timer);
  }
}

// state: any text that changes when the answer may have. Returns { body, headers, refused, at, askedAt }; after a refusal the former
// body stays. body is null until the first answer. askedAt is by performance.now(). Without a path nothing is asked.
export function useAnswer(path, state = "", everyMs = 30_000) {
  const [answer, set] = useState({ body: null, refused: null, at: 0 });
  const question = useRef(null);
  useEffect(() => {
    if (!path) return undefined;
    question.current = new Question(path, everyMs, (heard) => set((now) => ({ ...now, ...heard })));
    return () => {
      question.current.end();
      question.current = null;
      set({ body: null, refused: null, at: 0 });
    };
  }, [path, everyMs]);
  useEffect(() => question.current?.soon(), [path, everyMs, state]);
  return answer;
}
