// Chooses the part of a large map that fits a screen: problems first, then canaries, then the busiest calls.
// Nodes and edges are those of map.js.

const MAX_NODES = 22;
const MAX_EDGES = 24;
const MAX_SUBJECTS = 12; // the other boxes are for their neighbours
const MAX_CALLERS = 3; // of one service, unless their calls fail

export const rateOf = (one) => one.traffic?.calls_per_second ?? 0;
export const hasProblem = (node) => node.level === "bad" || node.level === "warn" || node.hasErrors;

// 0 for a node that is drawn only as a neighbour. The others are the subjects of the excerpt.
function urgency(node) {
  if (node.level === "bad") return 4;
  if (node.level === "warn" && !node.isUnknown) return 3;
  return hasProblem(node) ? 2 : node.canary ? 1 : 0;
}

// The number of arrows in the longest chain that has a node at its `near` end.
function chain(edges, id, near, far) {
  const rest = edges.filter((edge) => edge[far] !== id); // ends a cycle
  return Math.max(0, ...rest.filter((edge) => edge[near] === id).map((edge) => 1 + chain(rest, edge[far], near, far)));
}

// Returns the ids of the chosen nodes and edges. A chain longer than `columns` would push its cause off the screen.
export function excerptOf({ nodes, edges }, columns) {
  const subjects = nodes
    .filter(urgency)
    .sort((a, b) => urgency(b) - urgency(a) || b.callers - a.callers)
    .slice(0, MAX_SUBJECTS);
  const boxes = new Set(subjects.map((node) => node.id));
  const arrows = [];
  const add = (edge) => {
    if (
      arrows.length >= MAX_EDGES ||
      arrows.includes(edge) ||
      boxes.size + !boxes.has(edge.from) + !boxes.has(edge.to) > MAX_NODES
    )
      return false;
    const length = chain(arrows, edge.from, "to", "from") + 2 + chain(arrows, edge.to, "from", "to");
    const callers = arrows.filter(({ to }) => to === edge.to).length;
    if (length > columns || (callers >= MAX_CALLERS && !edge.isFailing)) return false;
    boxes.add(edge.from).add(edge.to);
    return arrows.push(edge);
  };
  const sorted = edges.toSorted((a, b) => b.isFailing - a.isFailing || rateOf(b) - rateOf(a));
  // Failing calls between the subjects show which problem causes which.
  const between = sorted.filter((edge) => edge.isFailing && boxes.has(edge.from) && boxes.has(edge.to));
  between.slice(0, MAX_EDGES - subjects.length).forEach(add);
  // Each subject gets one caller in a round, so that a service that everybody calls cannot take all the room.
  for (let round = 0; round < MAX_CALLERS; round++) {
    for (const { id } of subjects) sorted.some((edge) => edge.to === id && add(edge));
  }
  sorted.forEach(add);
  return new Set([...boxes, ...arrows.map((edge) => edge.id)]);
}
