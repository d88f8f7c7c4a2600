// Appended to the worker of Zensical's search, which only finds sections that have every typed word.
// People type questions, such as "my disk died". So this code keeps only the words of the section that fits best,
// and cuts off their endings. It reads the worker's own messages; tests/docs/test_site.py notices if they change.
(() => {
  const SETUP = 0;
  const QUERY = 2;
  const FILLERS = new Set(
    "a an and are at be by can do does for from how i in is it me my of on or our the to we what when why with".split(
      " ",
    ),
  );
  const ENDING = /(?<=\w{4})(ing|ed|es|[esy])$/;
  // As in `registry docs`: see registry/commands/manual/search.py.
  const TITLE_WEIGHT = 4;
  const INTERNALS_WEIGHT = 0.5;
  const HALF_SCORE_MENTIONS = 1.2;
  const USUAL_LENGTH_WORDS = 130;

  let sections = [];
  const wordsOf = (text) => text.toLowerCase().match(/[\p{L}\d]+(?:\.\d+)*/gu) ?? [];

  function mentions(section, stem) {
    const count = (words) => words.filter((word) => word.startsWith(stem)).length;
    const length = (1 + section.text.length / USUAL_LENGTH_WORDS) / 2;
    return TITLE_WEIGHT * Math.min(1, count(section.title)) + count(section.text) / length;
  }

  function relaxed(question) {
    const stems = wordsOf(question)
      .filter((word) => !FILLERS.has(word))
      .map((word) => word.replace(ENDING, ""));
    const scores = sections.map(() => 0);
    for (const stem of stems) {
      const counts = sections.map((section) => mentions(section, stem));
      const rarity = Math.log(1 + sections.length / counts.filter(Boolean).length);
      counts.forEach((count, at) => {
        if (count) scores[at] += (sections[at].weight * rarity * count) / (count + HALF_SCORE_MENTIONS);
      });
    }
    const best = sections[scores.indexOf(Math.max(...scores))];
    // If no word is known, the search's own correction of typing errors gets its chance.
    return stems.filter((stem) => mentions(best, stem)).join(" ") || question;
  }

  const search = self.onmessage;
  self.onmessage = (event) => {
    const { type, data } = event.data;
    if (type === SETUP) {
      sections = data.items.map((item) => ({
        title: wordsOf(item.title),
        text: wordsOf(item.text.replace(/<[^>]*>/g, " ")),
        weight: item.location.startsWith("internals/") ? INTERNALS_WEIGHT : 1,
      }));
    } else if (type === QUERY && typeof data.input === "string") {
      data.input = relaxed(data.input);
    }
    search(event);
  };
})();
