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
  const PART_WEIGHTS = { "internals/": 0.5, changelog: 0.5, "reference/": 0.85 };
  const HALF_SCORE_MENTIONS = 1.2;
  const USUAL_LENGTH_WORDS = 100;
  const FILLERS = new Set(
    `a an and are at be but by can do does for from has have how i if in into is
    it me my of on or our s the them to we what when why with`.split(/\s+/),
  );
  const WORD = /[\p{L}\d]+(?:\.\d+)*/gu;
  const MARKUP = /<[^>]*>|&[#\w]+;/g;
  const ENDING = /(?<=\w{4})(ing|ed|es|[esy])$/;

  let sections = [];

  // Spaces take the place of the markup, so that each word keeps its position.
  const withoutMarkup = (html) => html.replace(MARKUP, (found) => " ".repeat(found.length));
  const wordsOf = (text) => (text.toLowerCase().match(WORD) ?? []).filter((word) => !FILLERS.has(word));

  function sectionOf(item, id) {
    const part = Object.keys(PART_WEIGHTS).find((name) => item.location.split("#")[0].includes(name));
    return {
      id,
      item,
      weight: PART_WEIGHTS[part] ?? 1,
      pageTitle: wordsOf(item.path.at(-1) ?? ""),
      heading: wordsOf(withoutMarkup(item.title)),
      text: wordsOf(withoutMarkup(item.text)),
    };
  }

  // A term is one stem, or two that must follow each other.
  function mentions(term, section) {
    const count = (words) => words.filter((_, at) => term.every((stem, n) => words[at + n]?.startsWith(stem))).length;
    const length = (1 + section.text.length / USUAL_LENGTH_WORDS) / 2;
    return (
      HEADING_WEIGHT * Math.min(1, count(section.heading)) +
      PAGE_TITLE_WEIGHT * Math.min(1, count(section.pageTitle)) +
      count(section.text) / length
    );
  }

  function ranked(stems) {
    const pairs = stems.slice(1).map((stem, at) => `${stems[at]} ${stem}`);
    const scores = sections.map(() => 0);
    for (const words of new Set([...stems, ...pairs])) {
      const term = words.split(" ");
      const counts = sections.map((section) => mentions(term, section));
      const rarity = Math.log(1 + sections.length / counts.filter(Boolean).length);
      const weight = term.length === 1 ? 1 : PAIR_WEIGHT;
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
    const stems = wordsOf(question)
      .slice(0, MAX_WORDS)
      .map((word) => word.replace(ENDING, ""));
    const items = ranked(stems)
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
