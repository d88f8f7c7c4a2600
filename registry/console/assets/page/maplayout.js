// Where the boxes and arrows of the map go. Calls run from left to right.
// A layout is { width, height, boxes, paths, labels, zoom }. boxes: id -> { x, y, width, height }, with x at the left side and y in the middle.
// paths: an SVG path for each edge, in the order of the edges. labels: { x, y }, the middle of each edge's figures.
// `room` is the { width, height } to fill. The same input always gives the same layout.

const MARGIN = 6;
const BOX_HEIGHT = 50, LABEL_WIDTH = 80, LABEL_HEIGHT = 46, MIN_GAP = 116;
const MIN_BOX_WIDTH = 128, CROWDED_BOX_WIDTH = 220; // only a crowded map cuts off names
const BOX_SPACE = 10, LINE_SPACE = 5, MAX_ZOOM = 1.25;
const CARD_HEIGHT = 56, CARD_SPACE = 8, LINE_HEIGHT = 20, MIN_CARD_WIDTH = 120, MIN_CARD_GAP = 116;
const ONE_LINE_WIDTH = 260; // in a narrower card, the state and the figures wrap

export const columnsIn = (width) => Math.max(3, Math.floor(width / 270));

// A line that passes each point horizontally.
const curve = (points) => points.map(([x, y], place) => {
  if (!place) return `M${x},${y}`;
  const [fromX, fromY] = points[place - 1], middle = (fromX + x) / 2;
  return `C${middle},${fromY} ${middle},${y} ${x},${y}`;
}).join("");

// An arrow from the first box to the last. It bends only between columns, so it crosses no other box.
function arrow(boxes) {
  const isForward = boxes[0].x < boxes.at(-1).x;
  const sides = ({ x, y, width }) => isForward ? [[x, y], [x + width, y]] : [[x + width, y + 8], [x, y + 8]];
  const points = boxes.flatMap(sides).slice(1, -1);
  points.at(-1)[0] -= isForward ? 8 : -8; // room for the arrow's head
  return curve(points);
}

let canvas = null;

function widthFor(label, fontSize = 14) {
  canvas ??= document.createElement("canvas").getContext("2d");
  canvas.font = `600 ${fontSize}px ${getComputedStyle(document.body).fontFamily}`;
  return Math.max(Math.ceil(canvas.measureText(label).width) + 24, MIN_BOX_WIDTH);
}

// The width to which the widest columns must shrink, so that all of them fit into `room`.
function widestIn(room, widths) {
  const left = [...widths].sort((a, b) => a - b);
  while (left.length && left[0] * left.length <= room) room -= left.shift();
  return left.length ? Math.max(Math.floor(room / left.length), CROWDED_BOX_WIDTH) : Infinity;
}

// Shrinks or stretches dagre's empty space to the wanted height, or until a column is full. Returns the new height.
// columns: their boxes, labels and passing lines, from the top down; this sets their fittedY.
function fit(columns, wanted) {
  const sizeOf = (point) => point.size ?? LINE_SPACE;
  const usedBy = (points) => points.reduce((sum, point) => sum + sizeOf(point), 0);
  const before = Math.max(...columns.map((points) => points.at(-1).y)) + BOX_HEIGHT / 2 + BOX_SPACE;
  const height = Math.max(wanted, ...columns.map(usedBy)), stretch = Math.max(1, height / before);
  for (const points of columns) {
    const factor = (height - usedBy(points)) / (before * stretch - usedBy(points));
    points.forEach((point, place) => {
      const packedY = usedBy(points.slice(0, place)) + sizeOf(point) / 2;
      point.fittedY = Math.round(packedY + (point.y * stretch - packedY) * factor);
    });
  }
  return height;
}

// dagre chooses the columns and the heights, with few crossings. Returns a function that spreads them over a room.
// Every edge has a place for figures, so that nothing moves when its calls are first reported.
export function layered(dagre, nodes, edges) {
  const graph = new dagre.Graph().setGraph({ rankdir: "LR", nodesep: BOX_SPACE, edgesep: LINE_SPACE, marginy: BOX_SPACE });
  for (const { id } of nodes) graph.setNode(id, { width: 100, height: BOX_HEIGHT, size: BOX_HEIGHT + BOX_SPACE });
  for (const { from, to } of edges) graph.setEdge(from, to, { width: LABEL_WIDTH, height: LABEL_HEIGHT, labelpos: "c" });
  dagre.layout(graph);
  const widths = new Map(); // dagre's x -> width of that column of boxes
  for (const { id, label, longWords } of nodes) widths.set(graph.node(id).x, Math.max(widths.get(graph.node(id).x) ?? 0, widthFor(label), widthFor(longWords ?? "")));
  const lines = edges.map(({ from, to }) => [graph.node(from), ...graph.edge(from, to).points.slice(1, -1), graph.node(to)]);
  const labels = edges.map(({ from, to }, index) => Object.assign(lines[index].find(({ x }) => x === graph.edge(from, to).x), { size: LABEL_HEIGHT }));
  const points = [...new Set([...nodes.map(({ id }) => graph.node(id)), ...lines.flat()])].sort((a, b) => a.y - b.y);
  const xs = [...new Set(points.map(({ x }) => x))].sort((a, b) => a - b);
  const stacks = xs.map((x) => points.filter((point) => point.x === x));
  return (room) => {
    const spaces = 2 * MARGIN + (widths.size - 1) * MIN_GAP, widest = widestIn(room.width - spaces, widths.values());
    const least = [...widths.values()].reduce((sum, width) => sum + Math.min(width, widest), spaces);
    const zoom = Math.max(1, Math.min(MAX_ZOOM, room.width / (least + spaces), room.height / fit(stacks, 0))); // wide gaps come first
    const height = fit(stacks, Math.floor(room.height / zoom));
    const bend = Math.floor((MIN_GAP - LABEL_WIDTH) / 2 + Math.max(0, room.width / zoom - least) / (xs.length - 1 || 1));
    const columns = new Map();
    let left = MARGIN;
    for (const x of xs) {
      const width = Math.min(widths.get(x) ?? LABEL_WIDTH, widest);
      columns.set(x, { x: left, width });
      left += width + bend;
    }
    const box = ({ x, fittedY }) => ({ ...columns.get(x), y: fittedY, height: BOX_HEIGHT });
    const boxes = new Map(nodes.map(({ id }) => [id, box(graph.node(id))]));
    const paths = lines.map((line) => arrow(line.map(box)));
    return { width: left - bend + MARGIN, height, zoom, boxes, paths, labels: labels.map(box).map(({ x, y, width }) => ({ x: x + width / 2, y })) };
  };
}

// columns: the nodes of the callers, of one service, and of what it calls.
export function threeColumns(columns, edges, room) {
  const width = Math.max(Math.floor(room.width * 0.22), MIN_CARD_WIDTH);
  const gap = Math.max(Math.floor((room.width - 3 * width) / 2) - MARGIN, MIN_CARD_GAP);
  // A card grows with its text, so each row has room for the longest name. The font sizes are those of map.css.
  const nameLines = Math.max(...columns.flat().map(({ label, isCentre }) => Math.ceil(widthFor(label, isCentre ? 17 : 14) / (width - 24))));
  const leastHeight = CARD_HEIGHT + CARD_SPACE + LINE_HEIGHT * (nameLines - 1 + (width < ONE_LINE_WIDTH ? 2 : 0));
  const rows = Math.max(...columns.map((nodes) => nodes.length));
  const height = Math.max(rows * leastHeight, room.height), rowHeight = height / rows;
  const boxes = new Map(columns.flatMap((nodes, column) => nodes.map(({ id }, row) =>
    [id, { x: MARGIN + column * (width + gap), y: height / 2 + (row - (nodes.length - 1) / 2) * rowHeight, width, height: CARD_HEIGHT }])));
  // The figures stand beside the neighbour, where the arrows are furthest apart.
  const lane = Math.max(gap / 2, MIN_CARD_GAP - 16);
  const lines = edges.map(({ from, to }) => [boxes.get(from), boxes.get(to)]).map(([from, to]) =>
    [from, from.x === MARGIN ? { x: from.x + width, y: from.y, width: lane } : { x: to.x - lane - 9, y: to.y, width: lane }, to]);
  return { width: 3 * width + 2 * gap + 2 * MARGIN, height, boxes, paths: lines.map(arrow), labels: lines.map(([, { x, y }]) => ({ x: x + lane / 2, y })) };
}
