// Draws the visible part of the timeline: the overview, the axis, and the rows of faults, leaders and nodes.

const AXIS_HEIGHT = 22;
const OVERVIEW_HEIGHT = 26;
const NODE_BAR_HEIGHT = 16;
const MIN_WIDTH_FOR_INNER_LABEL = 30;
const MAX_PRINTED_HEIGHT = 8000; // Browsers draw nothing on a canvas that is much taller.

let isDrawScheduled = false;

function scheduleDraw() {
  if (isDrawScheduled) return;
  isDrawScheduled = true;
  requestAnimationFrame(() => {
    isDrawScheduled = false;
    draw();
  });
}

function draw() {
  measureCanvas();
  drawOverview(prepareCanvas(overviewCanvas, OVERVIEW_HEIGHT));
  drawAxis(prepareCanvas(axisCanvas, AXIS_HEIGHT));

  // The canvas is only as tall as the visible rows. A spacer gives the scroller the rest of its height.
  const height = view.isPrinting ? Math.min(layout.height, MAX_PRINTED_HEIGHT) : scroller.clientHeight;
  element("names").style.width = `${gutterWidth}px`;
  element("tall").style.height = `${Math.max(0, layout.height - height)}px`;
  const context = prepareCanvas(timelineCanvas, height);
  context.translate(0, view.isPrinting ? 0 : -scroller.scrollTop);

  context.save();
  context.beginPath();
  context.rect(gutterWidth, 0, plotWidth(), layout.height);
  context.clip();
  drawGrid(context);
  drawFaultBackgrounds(context);
  for (const row of rowsOfKind("bars")) drawBars(context, row);
  drawNodes(context);
  for (const row of rowsOfKind("chart")) drawChart(context, row);
  // Tests read these counts, because they cannot look inside a canvas.
  timelineCanvas.dataset.operations = drawOperations(context);
  timelineCanvas.dataset.arrows = drawMessages(context);
  timelineCanvas.dataset.faults = faults.filter(isInView).length + states.filter(isInView).length;
  timelineCanvas.dataset.requests = layout.requests.filter(isInView).length;
  drawStates(context);
  drawTimeMarkers(context);
  context.restore();
  drawRowNames(context);
}

// Draws the overview of the whole run: the faults, the failure, and a frame around the visible range.
function drawOverview(context) {
  const overviewX = (ms) => gutterWidth + (ms / (lastMs * AXIS_MARGIN)) * plotWidth();
  const drawSpan = (span, top) => {
    const left = overviewX(span.begin);
    const width = Math.max(1.5, overviewX(endOf(span)) - left);
    fillRect(context, colorOf(span), left, top, width, 7);
    if (span.kind === "state") context.strokeRect(left, top, width, 7);
  };
  fillRect(context, colors.panel, 0, 0, canvasWidth, OVERVIEW_HEIGHT);
  context.strokeStyle = colors.ink;
  context.lineWidth = 0.5;
  for (const fault of faults) drawSpan(fault, 4);
  for (const state of states) drawSpan(state, 13);
  if (report.failed !== null)
    fillRect(context, colors.found, overviewX(report.failed) - 1, 0, 3, OVERVIEW_HEIGHT);

  const frameWidth = Math.max(4, overviewX(view.end) - overviewX(view.begin) - 2);
  context.lineWidth = 1.5;
  context.strokeRect(overviewX(view.begin) + 1, 1, frameWidth, OVERVIEW_HEIGHT - 2);
  context.fillStyle = colors.soft;
  context.textAlign = "right";
  context.fillText(hasWideGutter() ? "whole run" : "run", gutterWidth - 8, OVERVIEW_HEIGHT / 2);
}

// Returns round times about 90 pixels apart, and the number of decimal places that they need in seconds.
function axisTicks() {
  const idealStep = (view.end - view.begin) / Math.max(3, plotWidth() / 90);
  const powerOfTen = 10 ** Math.floor(Math.log10(idealStep));
  const step = [1, 2, 5, 10].map((factor) => factor * powerOfTen).find((candidate) => candidate >= idealStep);
  const times = [];
  for (let time = Math.ceil(view.begin / step) * step; time <= view.end; time += step) times.push(time);
  const digits = Math.max(0, Math.min(6, 3 - Math.floor(Math.log10(step))));
  return { times, digits };
}

function drawAxis(context) {
  const { times, digits } = axisTicks();
  const failureX = report.failed === null ? -Infinity : xOf(report.failed);
  context.fillStyle = colors.soft;
  context.textAlign = "center";
  for (const time of times) {
    const x = xOf(time);
    const hasRoom = x > gutterWidth + 16 && x < canvasWidth - 24 && Math.abs(x - failureX) > 50;
    if (hasRoom) context.fillText(formatSeconds(time, digits), x, AXIS_HEIGHT / 2);
  }
  if (failureX > gutterWidth && failureX <= canvasWidth) {
    context.font = BOLD_FONT;
    context.fillStyle = colors.found;
    context.fillText("failed", Math.min(failureX, canvasWidth - 22), AXIS_HEIGHT / 2);
  }
  fillRect(context, colors.rule, 0, AXIS_HEIGHT - 1, canvasWidth, 1);
}

function drawGrid(context) {
  for (const time of axisTicks().times)
    fillRect(context, colors.rule, Math.round(xOf(time)), 0, 1, layout.height);
}

// Tints all rows while a fault is active, and marks the time between its request and its verification.
function drawFaultBackgrounds(context) {
  const row = layout.rows.get(FAULTS_ROW);
  for (const fault of layout.faults.filter(isInView)) {
    const left = xOf(fault.begin);
    context.globalAlpha = 0.07;
    fillRect(context, colors.fault, left, 0, xOf(endOf(fault)) - left, layout.height);
    if (row) {
      const top = row.top + fault.line * BAR_HEIGHT + 3;
      context.globalAlpha = 0.4;
      fillRect(context, colors.fault, xOf(fault.requested), top, left - xOf(fault.requested), BAR_HEIGHT - 4);
    }
  }
  context.globalAlpha = 1;
}

// Draws labeled bars. If one is too narrow, as for a power loss, its label goes next to it.
function drawBars(context, row) {
  for (const span of row.spans.filter(isInView)) {
    const { left, right, width } = visibleExtent(span);
    const top = row.top + span.line * BAR_HEIGHT;
    const middle = top + BAR_HEIGHT / 2 + 1;
    const label = span.kind === "request" ? describeRequest(span) : span.label;
    // The gap on the right keeps consecutive bars apart.
    fillRect(context, colorOf(span), left, top + 3, Math.max(2, width - 1), BAR_HEIGHT - 4);
    if (width >= MIN_WIDTH_FOR_INNER_LABEL) {
      drawLabel(context, colors.paper, label, left + 5, middle, width - 10);
    } else {
      const freeUntilX = span.nextBegin === null ? canvasWidth : Math.min(canvasWidth, xOf(span.nextBegin));
      drawLabel(context, colors.ink, label, right + 5, middle, freeUntilX - right - 8);
    }
  }
}

// Calls `drawSpan(span, extent, top)` for each span that is in view, with the top of its node's bar.
function forEachOnNode(spans, drawSpan) {
  for (const span of spans) {
    const row = layout.rows.get(span.node);
    if (row && isInView(span)) drawSpan(span, visibleExtent(span), row.middle - NODE_BAR_HEIGHT / 2);
  }
}

function drawNodes(context) {
  for (const row of rowsOfKind("node")) {
    const top = row.middle - NODE_BAR_HEIGHT / 2;
    const left = row.since ? Math.max(gutterWidth, xOf(row.since)) : gutterWidth;
    fillRect(context, colors.up, left, top, Math.max(0, xOf(lastMs) - left), NODE_BAR_HEIGHT);
  }
  forEachOnNode(layout.cutOffs, (cutOff, { left, width }, top) => {
    fillRect(context, colors.cut, left, top, Math.max(2, width), NODE_BAR_HEIGHT);
    fillRect(context, colors.fault, left, top, Math.max(2, width), 2);
    drawLabel(context, colors.ink, cutOff.label, left + 4, top + NODE_BAR_HEIGHT / 2 + 1, width - 8);
  });
  // A leader's own row is underlined, which shows every claim even where the bars of the leaders overlap.
  forEachOnNode(layout.leaders, (_leader, { left, width }, top) => {
    fillRect(context, colors.leader, left, top + NODE_BAR_HEIGHT, Math.max(2, width), 3);
  });
}

// Downtimes are drawn on top of the arrows, because such a node neither sends nor receives.
function drawStates(context) {
  context.strokeStyle = colors.ink;
  context.lineWidth = 1;
  forEachOnNode(states, (state, { left, width }, top) => {
    fillRect(context, colorOf(state), left, top, Math.max(3, width), NODE_BAR_HEIGHT);
    context.strokeRect(left + 0.5, top + 0.5, Math.max(2, width - 1), NODE_BAR_HEIGHT - 1);
    drawLabel(context, colors.ink, state.label, left + 4, top + NODE_BAR_HEIGHT / 2, width - 8);
  });
}

// Draws the failure, the cursor, and the interval that is being measured.
function drawTimeMarkers(context) {
  if (report.failed !== null) fillRect(context, colors.found, xOf(report.failed), 0, 3, layout.height);
  if (view.cursor === null) return;
  if (view.measureFrom !== null) {
    const startX = xOf(view.measureFrom);
    context.globalAlpha = 0.12;
    fillRect(context, colors.ink, startX, 0, xOf(view.cursor) - startX, layout.height);
    context.globalAlpha = 1;
    fillRect(context, colors.ink, startX, 0, 1, layout.height);
  }
  fillRect(context, colors.ink, xOf(view.cursor), 0, 1, layout.height);
}

function drawRowNames(context) {
  const drawName = (text, y) =>
    context.fillText(fitText(printable(text), gutterWidth - 4), gutterWidth - 8, y);
  context.textAlign = "right";
  for (const row of layout.rows.values()) {
    context.font = row.kind === "node" ? "600 13px system-ui, sans-serif" : FONT;
    context.fillStyle = row.kind === "node" || view.onlyRow === row.key ? colors.ink : colors.soft;
    if (row.kind === "chart") {
      for (const [text, y] of chartAxisLabels(row)) drawName(text, y);
    } else if (row.kind === "bars") {
      drawName(row.name, row.top + BAR_HEIGHT / 2 + 1);
    } else if (row.kind === "client" && !hasWideGutter()) {
      drawName(row.lane.client ?? "final", row.middle);
    } else {
      drawName(row.name, row.middle);
    }
  }
}

// Returns the item at a position in the timeline, or null.
function itemAt(x, y) {
  const ms = msAt(x);
  const toleranceMs = msAt(x + 3) - ms;
  const isAtTime = (item) => item.begin - toleranceMs <= ms && ms <= endOf(item) + toleranceMs;
  const row = [...layout.rows.values()].find(({ top, height }) => top <= y && y < top + height);
  if (row?.kind === "client")
    return row.lane.completed.find(isAtTime) ?? row.lane.pending.find(isAtTime) ?? null;
  if (row?.kind === "bars") {
    const line = Math.floor((y - row.top) / BAR_HEIGHT);
    return row.spans.findLast((span) => span.line === line && isAtTime(span)) ?? null;
  }
  const isOnNodeBar = row?.kind === "node" && Math.abs(row.middle - y) < NODE_BAR_HEIGHT / 2;
  const state = isOnNodeBar && states.find((candidate) => candidate.node === row.key && isAtTime(candidate));
  return state || messageNear(x, y);
}
