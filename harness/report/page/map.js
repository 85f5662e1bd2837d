// The map of the cluster: the state of each node and link. Commands apply to the nodes selected here.

const WIDE = 480,
  TALL = 260,
  BOX = 38,
  LETTER = 8,
  NAME_MAX = 16;
const map = element("map");
const endpoints = new Map(),
  links = [],
  selection = new Set();

function shape(tag, attributes, parent = map) {
  const created = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) created.setAttribute(name, value);
  parent.append(created);
  return created;
}

// Places the endpoints in a circle and connects each pair. The half of a line next to an endpoint shows the
// traffic towards it.
function placeEndpoints(names) {
  map.replaceChildren();
  endpoints.clear();
  links.length = 0;
  const nodes = new Set(report.nodes.filter((node) => node.isNode).map((node) => node.name));
  names.forEach((name, place) => {
    const turn = (2 * Math.PI * place) / names.length - Math.PI / 2,
      isAlone = names.length === 1;
    const wide = Math.min(NAME_MAX, name.length) * LETTER + 28;
    const away = [(WIDE - wide) / 2 - 6, (TALL - BOX) / 2 - 6];
    const at = isAlone
      ? [WIDE / 2, TALL / 2]
      : [WIDE / 2 + away[0] * Math.cos(turn), TALL / 2 + away[1] * Math.sin(turn)];
    endpoints.set(name, { name, at, wide, isNode: nodes.has(name) });
  });
  const all = [...endpoints.values()];
  all.forEach((endpoint, place) =>
    all.slice(place + 1).forEach((other) => links.push(linkOf(endpoint, other))),
  );
  for (const endpoint of all) drawEndpoint(endpoint);
  for (const name of selection) if (!endpoints.has(name)) selection.delete(name);
}

function linkOf(endpoint, other) {
  const middle = [0, 1].map((axis) => (endpoint.at[axis] + other.at[axis]) / 2),
    mark = shape("g", { class: "link" });
  const halves = [
    [endpoint, other],
    [other, endpoint],
  ].map(([source, target]) => {
    const [x1, y1, x2, y2] = [...middle, ...target.at],
      at = [x1 + (x2 - x1) * 0.3, y1 + (y2 - y1) * 0.3];
    const half = shape("g", {}, mark);
    shape("line", { x1, y1, x2, y2 }, half);
    shape("path", { class: "cross", d: `M${at[0] - 5},${at[1] - 5}l10,10m0,-10l-10,10` }, half);
    return { source: source.name, target: target.name, half };
  });
  shape(
    "line",
    { class: "hit", x1: endpoint.at[0], y1: endpoint.at[1], x2: other.at[0], y2: other.at[1] },
    mark,
  );
  const title = shape("title", {}, mark);
  mark.addEventListener("click", () => choose([endpoint.name, other.name]));
  return { halves, title };
}

function drawEndpoint(endpoint) {
  const [left, top] = [endpoint.at[0] - endpoint.wide / 2, endpoint.at[1] - BOX / 2];
  endpoint.mark = shape("g", { class: "party", tabindex: 0, role: "button", "data-party": endpoint.name });
  shape(
    "rect",
    { x: left, y: top, width: endpoint.wide, height: BOX, rx: endpoint.isNode ? 8 : 0 },
    endpoint.mark,
  );
  endpoint.called = shape("text", { x: endpoint.at[0], class: "name" }, endpoint.mark);
  endpoint.called.textContent =
    endpoint.name.length > NAME_MAX
      ? `${printable(endpoint.name).slice(0, NAME_MAX - 1)}\u2026`
      : printable(endpoint.name);
  endpoint.how = shape("text", { x: endpoint.at[0], y: endpoint.at[1] + 12 }, endpoint.mark);
  endpoint.mark.addEventListener("click", (event) =>
    choose([endpoint.name], event.shiftKey || event.ctrlKey || event.metaKey),
  );
  endpoint.mark.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    choose([endpoint.name], event.key === " ");
  });
}

// Selects these endpoints, or deselects them if they were selected. With isMore, the others stay as they are.
function choose(names, isMore = false) {
  const isOver = names.every((name) => selection.has(name)) && (isMore || selection.size === names.length);
  if (!isMore) selection.clear();
  for (const name of names) selection[isOver ? "delete" : "add"](name);
  drawMap();
}

const isOngoing = (item) => item.end === null;
const conditionOf = (name) =>
  states.findLast((item) => item.node === name && isOngoing(item))?.label ?? "running";
const leadersNow = () => leaders.filter(isOngoing).map((item) => item.node);

function drawMap() {
  const cut = new Map(),
    leading = leadersNow();
  for (const fault of faults.filter(isOngoing))
    for (const [source, target] of fault.edges) cut.set(`${source} ${target}`, fault.cut);
  for (const { halves, title } of links) {
    for (const { source, target, half } of halves)
      half.setAttribute("class", cut.has(`${source} ${target}`) ? "cut" : "");
    title.textContent = halves
      .map(
        ({ source, target }) =>
          `${printable(source)} \u2192 ${printable(target)}: ${cut.get(`${source} ${target}`) ?? "connected"}`,
      )
      .join("\n");
  }
  for (const endpoint of endpoints.values()) {
    const condition = conditionOf(endpoint.name),
      how = condition === "running" ? (leading.includes(endpoint.name) ? "leads" : "") : condition;
    endpoint.how.textContent = how;
    endpoint.called.setAttribute("y", endpoint.at[1] + (how ? -3 : 4));
    endpoint.mark.setAttribute(
      "class",
      `party ${condition === "running" ? "up" : condition === "paused" ? "paused" : "down"}`,
    );
    endpoint.mark.setAttribute("aria-pressed", String(selection.has(endpoint.name)));
    endpoint.mark.setAttribute("aria-label", `${printable(endpoint.name)} ${how || "running"}`);
  }
  updateCommandButtons(leading);
}

// ---- dragging a line across the map partitions the cluster along it ----

let line = null;
const pointIn = (event) => {
  const box = map.getBoundingClientRect(),
    times = Math.max(WIDE / box.width, TALL / box.height);
  return [
    WIDE / 2 + (event.clientX - box.left - box.width / 2) * times,
    TALL / 2 + (event.clientY - box.top - box.height / 2) * times,
  ];
};
function sidesOf([[x1, y1], [x2, y2]]) {
  const sides = [[], []];
  for (const { name, at } of endpoints.values())
    sides[Number((x2 - x1) * (at[1] - y1) - (y2 - y1) * (at[0] - x1) > 0)].push(name);
  return sides;
}
map.addEventListener("pointerdown", (event) => {
  if (event.target.closest(".party")) return;
  line = { points: [pointIn(event), pointIn(event)], drawn: shape("line", { class: "knife" }) };
});
window.addEventListener("pointermove", (event) => {
  if (!line) return;
  line.points[1] = pointIn(event);
  const [[x1, y1], [x2, y2]] = line.points;
  for (const [name, value] of Object.entries({ x1, y1, x2, y2 })) line.drawn.setAttribute(name, value);
  if (isLong(line))
    showStatus(
      sidesOf(line.points)
        .map((side) => side.join(" "))
        .join(" | "),
    );
});
const isLong = ({ points: [[x1, y1], [x2, y2]] }) => Math.hypot(x2 - x1, y2 - y1) > 40;
window.addEventListener("pointerup", () => {
  const drawn = line;
  line = null;
  drawn?.drawn.remove();
  if (!drawn || !isLong(drawn)) return;
  const sides = sidesOf(drawn.points);
  if (sides.every((side) => side.length)) sendCommand({ order: "partition", sides, cut: cutKind() });
  else showStatus("All nodes are on the same side of that line.");
});
window.addEventListener("pointercancel", () => {
  line?.drawn.remove();
  line = null;
});
