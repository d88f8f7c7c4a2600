// What the API says of one thing, kept fresh: asked again after each change, and now and then without one.

import { ask } from "./api.js";
import { useEffect, useRef, useState } from "./dom.js";
import { expiryListeners, person } from "./person.js";

const LEAST_MS = 2_000; // between two questions, however much changes
const REST = 30; // after a costly answer, the page rests this many times as long as the answer took
const MAX_REST_MS = 30_000;
const OVERDUE_MS = 5_000; // after the time for the next question

const paused = new Set(); // questions that wait until the tab is visible again, or the person has logged in again
function resume() {
  if (!document.hidden && !person.expired) for (const question of paused) question.soon(true);
}
document.addEventListener("visibilitychange", resume);
expiryListeners.add(resume);

export class Question {
  // isCostly: it is asked less often while its answers are slow. goesOnHidden: it is asked in a hidden tab, too.
  // whenOverdue() is called when the last answer has become too old. read(path) gets the answer, like ask().
  constructor(path, everyMs, tell, { leastMs = LEAST_MS, isCostly = false, goesOnHidden = false, whenOverdue = () => {}, read = ask } = {}) {
    Object.assign(this, { path, everyMs, tell, leastMs, isCostly, goesOnHidden, whenOverdue, read });
    Object.assign(this, { askedAt: -Infinity, tookMs: [0, 0, 0], dueAt: Infinity, isBusy: false, isOutdated: false, isUrgent: false, isOver: false });
  }

  // One slow answer proves little, so the fastest of the last three counts. An upgrade may stay unfinalized for days, and each
  // refusal for that reason counts as an error of the replica.
  get restMs() {
    if (this.awaitsUpgrade) return MAX_REST_MS;
    return this.isCostly ? Math.min(MAX_REST_MS, REST * Math.min(...this.tookMs)) : 0;
  }

  // True if the next answer is late: the request hangs, or the tab was hidden.
  get isOverdue() {
    return Date.now() >= this.dueAt;
  }

  // atOnce: a person waits for the answer.
  soon(atOnce = false) {
    this.isOutdated = true;
    this.isUrgent ||= atOnce;
    if (!this.isBusy) this.wait(this.isUrgent ? 0 : this.askedAt + Math.max(this.leastMs, this.restMs) - performance.now());
  }

  wait(ms) {
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.ask(), Math.max(0, ms));
  }

  async ask() {
    if (document.hidden && !this.goesOnHidden) {
      paused.add(this);
      return;
    }
    paused.delete(this);
    Object.assign(this, { askedAt: performance.now(), isBusy: true, isOutdated: false, isUrgent: false });
    const heard = await this.read(this.path).then(({ body, headers }) => ({ body, headers, refused: null, heardAt: Date.now() }), (refused) => ({ refused }));
    this.isBusy = false;
    if (this.isOver) return;
    if (heard.refused?.code === "login_expired") paused.add(this);
    this.awaitsUpgrade = ["upgrade_pending", "members_unknown"].includes(heard.refused?.code);
    this.tookMs = [...this.tookMs.slice(1), performance.now() - this.askedAt];
    const validMs = Math.max(this.everyMs, this.restMs) + OVERDUE_MS + Math.min(...this.tookMs);
    this.dueAt = Date.now() + validMs;
    clearTimeout(this.overdueTimer);
    this.overdueTimer = setTimeout(() => {
      this.dueAt = 0;
      this.whenOverdue();
    }, validMs);
    this.tell({ ...heard, at: Date.now(), askedAt: this.askedAt });
    if (this.isOutdated) this.soon();
    else this.wait(Math.max(this.everyMs, this.restMs));
  }

  end() {
    this.isOver = true;
    paused.delete(this);
    clearTimeout(this.timer);
    clearTimeout(this.overdueTimer);
  }
}

// state: any text that changes when the answer may have. Returns { body, headers, heardAt, refused, at, askedAt, isOverdue }; after a
// refusal the first three stay. body is null until the first answer. askedAt is by performance.now(). Without a path nothing is asked.
// options: see Question.
export function useAnswer(path, state = "", everyMs = 30_000, options = {}) {
  const [answer, set] = useState({ body: null, refused: null, at: 0 });
  const question = useRef(null);
  useEffect(() => {
    if (!path) return undefined;
    const tell = (news) => set((now) => ({ ...now, ...news }));
    question.current = new Question(path, everyMs, (heard) => tell({ ...heard, isOverdue: false }), { ...options, whenOverdue: () => tell({ isOverdue: true }) });
    return () => {
      question.current.end();
      question.current = null;
      set({ body: null, refused: null, at: 0 });
    };
  }, [path, everyMs]);
  useEffect(() => question.current?.soon(), [path, everyMs, state]);
  return answer;
}
