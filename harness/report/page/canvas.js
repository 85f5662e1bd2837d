// The canvases, their colors, and the conversion between times and horizontal positions.

const FONT = "12px system-ui, sans-serif";
const BOLD_FONT = `700 ${FONT}`;
const CHARACTER_WIDTH = 6.9; // An estimate is much faster than measuring every label.
const COLOR_NAMES =
  "paper panel ink soft rule dark ok read fail info found lost up paused down fault cut leader arrow";

const timelineCanvas = element("timeline");
const axisCanvas = element("axis");
const overviewCanvas = element("overview");

let canvasWidth = 0;
let gutterWidth = 0; // The names of the rows are in the gutter, on the left.
let colors = {};

const plotWidth = () => canvasWidth - gutterWidth;
const xOf = (ms) => gutterWidth + ((ms - view.begin) / (view.end - view.begin)) * plotWidth();
const msAt = (x) => view.begin + ((x - gutterWidth) / plotWidth()) * (view.end - view.begin);
const endOf = (item) => item.end ?? lastMs;
const isInView = (item) => item.begin <= view.end && endOf(item) >= view.begin;
const hasWideGutter = () => gutterWidth > 60;

// Returns the part of a span that is in view.
function visibleExtent(span) {
  const left = Math.max(xOf(span.begin), gutterWidth);
  const right = Math.min(xOf(endOf(span)), canvasWidth);
  return { left, right, width: right - left };
}

function measureCanvas() {
  canvasWidth = scroller.clientWidth;
  const longestName = Math.max(0, ...report.nodes.map((node) => node.name.length));
  const widthForNames = Math.max(92, 16 + 8.8 * longestName);
  gutterWidth = canvasWidth < 640 ? 46 : Math.min(canvasWidth / 4, widthForNames);
}

function readColors() {
  const style = getComputedStyle(document.documentElement);
  const entries = COLOR_NAMES.split(" ").map((name) => [name, style.getPropertyValue(`--${name}`).trim()]);
  colors = Object.fromEntries(entries);
}

// An item has the same color in the overview and in the timeline.
function colorOf(item) {
  if (item.kind === "state") return item.label === "paused" ? colors.paused : colors.down;
  if (item.kind === "request") return item.hasFailed ? colors.lost : colors.ok;
  return colors[item.kind];
}

// Resizes and clears a canvas, and returns its context.
function prepareCanvas(canvas, height) {
  const scale = window.devicePixelRatio || 1;
  const pixelWidth = Math.round(canvasWidth * scale);
  const pixelHeight = Math.round(height * scale);
  if (canvas.width !== pixelWidth || canvas.height !== pixelHeight) {
    canvas.width = pixelWidth;
    canvas.height = pixelHeight;
    canvas.style.height = `${height}px`;
  }
  const context = canvas.getContext("2d");
  context.setTransform(scale, 0, 0, scale, 0, 0);
  fillRect(context, colors.paper, 0, 0, canvasWidth, height);
  context.font = FONT;
  context.textBaseline = "middle";
  return context;
}

function fillRect(context, color, left, top, width, height) {
  context.fillStyle = color;
  context.fillRect(left, top, width, height);
}

// Shortens a text to the available width. If there is hardly any, the result is empty.
function fitText(text, availableWidth) {
  if (availableWidth < 18) return "";
  const maxLength = Math.floor(availableWidth / CHARACTER_WIDTH);
  return text.length <= maxLength ? text : `${text.slice(0, Math.max(1, maxLength - 1))}\u2026`;
}

// Draws a left-aligned label, shortened to the available width.
function drawLabel(context, color, text, left, middle, availableWidth) {
  context.fillStyle = color;
  context.textAlign = "left";
  context.fillText(fitText(printable(text), availableWidth), left, middle);
}
