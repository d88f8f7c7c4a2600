// Appended to the worker of Zensical's search, which only finds sections that have every typed word, and ranks them by
// where the words stand. People type questions, such as "my disk died". So this code answers in its place, with the ranking
// of `registry docs`: registry/commands/get_started/manual/search.py explains the numbers.
// It reads and sends the worker's own messages; tests/docs/test_site.py notices if they change.
(() => {
  const SETUP = 0;
  const QUERY = 2;
  const RESULT = 3;
  const MAX_WORDS = 20;
  const MAX_HITS = 20;
  const HEADING_WEIGHT = 4;
  const PAGE_TITLE_WEIGHT = 1;
  const PAIR_WEIGHT = 0.5;
  const PART_WEIGHTS = { "internals/": 0.5, changelog: 0.5, "older-versions": 0.5, "reference/": 0.85 };
  const HALF_SCORE_MENTIONS = 1.2;
  const USUAL_LENGTH_WORDS = 100;
  const VAGUE_WORD_WEIGHT = 0.3;
  const TYPED_WORD_WEIGHT = 0.3;
  // building.py sets this to the lists of `registry docs`.
  const [FILLERS, VAGUE_WORDS, SYNONYMS] = self.vocabulary;
  const WORD = /[\p{L}\d]+(?:\.\d+)*/gu;
  const MARKUP = /<[^>]*>|&[#\w]+;/g;
  const ENDING = /(?<=\w\w([gmnpt]))\1(?:ing|ed)$|(?<=\w{4})(?:ing|i?e[ds]|[ey])$|(?<=\w{3})s$/;

  let sections = [];

  // Spaces take the place of the markup, so that each word keeps its position.
  const withoutMarkup = (html) => html.replace(MARKUP, (found) => " ".repeat(found.length));
  const wordsOf = (text) => (text.toLowerCase().match(WORD) ?? []).filter((word) => !FILLERS.includes(word));
  const spaced = (text) => ["", ...wordsOf(text)].join(" ");
  const stemOf = (word) => word.replace(ENDING, "");
  const synonymsOf = (word) =>
    Object.entries(SYNONYMS)
      .filter(([typed]) => typed.split(" ").map(stemOf).includes(stemOf(word)))
      .flatMap(([, synonyms]) => synonyms.split(", "))
      .map((synonym) => (synonym.length > 3 ? stemOf(synonym) : `${synonym}s?\\b`));

  function sectionOf(item, id) {
    const part = Object.keys(PART_WEIGHTS).find((name) => item.location.split("#")[0].includes(name));
    return {
      id,
      item,
      weight: PART_WEIGHTS[part] ?? 1,
      pageTitle: spaced(item.path.at(-1) ?? ""),
      heading: spaced(withoutMarkup(item.title)),
      text: spaced(withoutMarkup(item.text)),
      words: wordsOf(withoutMarkup(item.text)).length,
    };
  }

  // Returns patterns with their weights.
  function termsOf(question) {
    const isName = question.includes("_");
    const terms = new Map();
    let previous;
    for (const word of wordsOf(question).slice(0, MAX_WORDS)) {
      let term = ` ${stemOf(word).replaceAll(".", "\\.")}`;
      if (VAGUE_WORDS.includes(word) && !isName) {
        terms.set(term, VAGUE_WORD_WEIGHT);
        continue;
      }
      const synonyms = synonymsOf(word);
      if (synonyms.length && !isName) {
        terms.set(term, TYPED_WORD_WEIGHT);
        term = ` (?:${[term.slice(1), ...synonyms].join("|")})`;
      }
      terms.set(term, 1);
      if (previous) terms.set(`${previous}\\S*${term}`, PAIR_WEIGHT);
      previous = term;
    }
    return terms;
  }

  function mentions(term, section) {
    const count = (text) => text.match(term)?.length ?? 0;
    const length = (1 + section.words / USUAL_LENGTH_WORDS) / 2;
    return (
      HEADING_WEIGHT * Math.min(1, count(section.heading)) +
      PAGE_TITLE_WEIGHT * Math.min(1, count(section.pageTitle)) +
      count(section.text) / length
    );
  }

  function ranked(question) {
    const scores = sections.map(() => 0);
    for (const [pattern, weight] of termsOf(question)) {
      const term = new RegExp(pattern, "g");
      const counts = sections.map((section) => mentions(term, section));
      const rarity = Math.log(1 + sections.length / counts.filter(Boolean).length);
      counts.forEach((count, at) => {
        if (count) scores[at] += (weight * sections[at].weight * rarity * count) / (count + HALF_SCORE_MENTIONS);
      });
    }
    return sections.filter(({ id }) => scores[id]).sort((one, other) => scores[other.id] - scores[one.id]);
  }

  function highlighted(field, html, stems) {
    const ranges = [...withoutMarkup(html).matchAll(WORD)]
      .filter(([word]) => stems.some((stem) => word.toLowerCase().startsWith(stem)))
      .map(({ 0: word, index }) => ({ start: index, end: index + word.length, value: word.length }));
    return { field, value: { highlight: { ranges } } };
  }

  const search = self.onmessage;
  self.onmessage = (event) => {
    const { type, data } = event.data;
    if (type === SETUP) sections = data.items.map(sectionOf);
    const question = type === QUERY && typeof data.input === "string" ? data.input : "";
    const stems = wordsOf(question).slice(0, MAX_WORDS).map(stemOf);
    const items = ranked(question)
      .slice(0, MAX_HITS)
      .map(({ id, item }) => ({
        id,
        matches: ["title", "text"].map((field) => highlighted(field, item[field], stems)),
      }));
    // If no word is known, the worker's own correction of typing errors gets its chance.
    if (items.length === 0) search(event);
    else self.postMessage({ type: RESULT, data: { items, pagination: { total: items.length } } });
  };
})();
