// Where the boxes and arrows of the map go. Calls run from left to right.
// A layout is { width, height, boxes, paths }. boxes: id -> { x, y, width, height }, with x at the left side and y in the middle.
// paths: an SVG path for each edge, in the order of the edges. The same input always gives the same layout.

const MARGIN = 6;
const BOX_HEIGHT = 38, MIN_GAP = 44, MAX_GAP = 140;
const MIN_BOX_WIDTH = 118, CROWDED_BOX_WIDTH = 220; // only a crowded map cuts off names
const BOX_SPACE = 12, LINE_SPACE = 5, SCREEN_HEIGHT = 640;
const CARD_HEIGHT = 60, CARD_SPACE = 8, LINE_HEIGHT = 20, MIN_CARD_WIDTH = 135;
const ONE_LINE_WIDTH = 260; // in a narrower card, the state and the figures wrap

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

function widthFor(label, fontSize = 13) {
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

// dagre leaves much empty space. Shrink it until the map fits a screen or a column is full, and return the new height.
// columns: their boxes and passing lines, from the top down; this changes their y.
function compact(columns) {
  const sizeOf = (point) => point.height ? BOX_HEIGHT + BOX_SPACE : LINE_SPACE;
  const usedBy = (points) => points.reduce((sum, point) => sum + sizeOf(point), 0);
  const before = Math.max(...columns.map((points) => points.at(-1).y)) + BOX_HEIGHT / 2 + BOX_SPACE;
  const height = Math.max(Math.min(before, SCREEN_HEIGHT), ...columns.map(usedBy));
  for (const points of columns) {
    const factor = (height - usedBy(points)) / (before - usedBy(points));
    points.forEach((point, place) => {
      const packedY = usedBy(points.slice(0, place)) + sizeOf(point) / 2;
      point.y = packedY + (point.y - packedY) * factor;
    });
  }
  return height;
}

// dagre chooses the columns and the heights, with few crossings. Returns a function that spreads the columns over a width.
export function layered(dagre, nodes, edges) {
  const graph = new dagre.Graph().setGraph({ rankdir: "LR", nodesep: BOX_SPACE, edgesep: LINE_SPACE, marginy: BOX_SPACE });
  for (const { id } of nodes) graph.setNode(id, { width: 100, height: BOX_HEIGHT });
  for (const { from, to } of edges) graph.setEdge(from, to, {});
  dagre.layout(graph);
  const widths = new Map(); // dagre's x -> width of that column
  for (const { id, label, longWords } of nodes) widths.set(graph.node(id).x, Math.max(widths.get(graph.node(id).x) ?? 0, widthFor(label), widthFor(longWords ?? "")));
  const lines = edges.map(({ from, to }) =>
    [graph.node(from), ...graph.edge(from, to).points.slice(1, -1).filter(({ x }) => widths.has(x)), graph.node(to)]);
  const points = [...new Set(lines.flat())].sort((a, b) => a.y - b.y);
  const height = compact([...widths.keys()].map((x) => points.filter((point) => point.x === x)));
  return (available) => {
    const widest = widestIn(available - 2 * MARGIN - (widths.size - 1) * MIN_GAP, widths.values());
    const free = [...widths.values()].reduce((rest, width) => rest - Math.min(width, widest), available - 2 * MARGIN);
    const gap = Math.min(Math.max(Math.floor(free / (widths.size - 1)), MIN_GAP), MAX_GAP);
    const columns = new Map();
    let left = MARGIN;
    for (const [x, wanted] of [...widths].sort(([a], [b]) => a - b)) {
      const width = Math.min(wanted, widest);
      columns.set(x, { x: left, width });
      left += width + gap;
    }
    const box = ({ x, y }) => ({ ...columns.get(x), y: Math.round(y), height: BOX_HEIGHT });
    const boxes = new Map(nodes.map(({ id }) => [id, box(graph.node(id))]));
    return { width: left - gap + MARGIN, height, boxes, paths: lines.map((line) => arrow(line.map(box))) };
  };
}

// columns: the nodes of the callers, of one service, and of what it calls.
export function threeColumns(columns, edges, available) {
  const width = Math.max(Math.floor(available * 0.27), MIN_CARD_WIDTH);
  const gap = Math.max(Math.floor((available - 3 * width) / 2) - MARGIN, MIN_GAP);
  // A card grows with its text, so each row has room for the longest name. The font sizes are those of map.css.
  const nameLines = Math.max(...columns.flat().map(({ label, isCentre }) => Math.ceil(widthFor(label, isCentre ? 17 : 14) / (width - 24))));
  const rowHeight = CARD_HEIGHT + CARD_SPACE + LINE_HEIGHT * (nameLines - 1 + (width < ONE_LINE_WIDTH ? 2 : 0));
  const height = Math.max(...columns.map((nodes) => nodes.length)) * rowHeight;
  const boxes = new Map(columns.flatMap((nodes, column) => nodes.map(({ id }, row) =>
    [id, { x: MARGIN + column * (width + gap), y: height / 2 + (row - (nodes.length - 1) / 2) * rowHeight, width, height: CARD_HEIGHT }])));
  return { width: 3 * width + 2 * gap + 2 * MARGIN, height, boxes, paths: edges.map(({ from, to }) => arrow([boxes.get(from), boxes.get(to)])) };
}
