// Draws the operations of clients, and the charts of their latency and throughput.

const THROUGHPUT_HEIGHT = 20;
const THROUGHPUT_COLUMN_WIDTH = 4;
const LATENCY_HEIGHT = CHART_HEIGHT - THROUGHPUT_HEIGHT - 6;

// Draws the operations in view, and returns their number.
function drawOperations(context) {
  const visibleTop = view.isPrinting ? 0 : scroller.scrollTop;
  const visibleBottom = view.isPrinting ? layout.height : visibleTop + scroller.clientHeight;
  let countInView = 0;
  for (const { lane, top } of rowsOfKind("client")) {
    const startIndex = firstIndexAt(lane.completed, view.begin, (operation) => operation.end);
    const stopIndex = firstIndexAt(lane.completed, view.end);
    const pending = lane.pending.filter((operation) => operation.begin <= view.end);
    countInView += Math.max(0, stopIndex - startIndex) + pending.length;
    if (top > visibleBottom || top + CLIENT_HEIGHT < visibleTop) continue;
    for (const operation of pending.filter(passesFilter)) drawOperation(context, operation, top);
    drawCompletedOperations(context, lane.completed.slice(startIndex, stopIndex), top);
  }

  const highlighted = new Set([...view.findingLabels.keys()].map((index) => operations[index]));
  if (view.selected?.kind === "operation") highlighted.add(view.selected);
  for (const operation of highlighted) {
    const row = rowOfOperation(operation);
    if (row) drawHighlight(context, operation, row.top);
  }
  return countInView;
}

// Skips each operation whose pixel another one with the same outcome has already covered.
function drawCompletedOperations(context, completed, top) {
  let lastRight = -1;
  let lastOutcome = null;
  for (const operation of completed) {
    if (view.onlyRow && !passesFilter(operation)) continue;
    const right = xOf(operation.end);
    const isCovered = right < lastRight + 0.8 && operation.outcome === lastOutcome;
    if (isCovered && !view.findingLabels.has(operation.index) && operation !== view.selected) continue;
    lastRight = right;
    lastOutcome = operation.outcome;
    drawOperation(context, operation, top);
  }
}

function operationExtent(operation) {
  const left = xOf(operation.begin);
  const right = operation.end === null ? canvasWidth : xOf(operation.end);
  return { left, width: Math.max(1.5, right - left) };
}

function drawOperation(context, operation, top) {
  const { left, width } = operationExtent(operation);
  const hasSucceeded = operation.outcome === "ok";
  const isRead = operation.f === "read" || operation.f === "get";
  const color = hasSucceeded && isRead ? colors.read : colors[operation.outcome];
  context.globalAlpha = isDimmedBySearch(operation) ? 0.15 : 1;
  if (operation.end === null) fillRect(context, color, left, top + CLIENT_HEIGHT / 2, width, 2);
  else if (hasSucceeded || width < 5) fillRect(context, color, left, top + 2, width, CLIENT_HEIGHT - 4);
  else drawUnsuccessful(context, operation, color, top);

  if (width > 34 && operation.end !== null) {
    const hasResult = hasSucceeded && operation.result !== operation.value;
    const label = describeCall(operation) + (hasResult ? ` ${RIGHT_ARROW} ${operation.result}` : "");
    const labelColor = hasSucceeded && !isRead ? colors.paper : colors.ink;
    const labelLeft = Math.max(left, gutterWidth) + 4;
    drawLabel(
      context,
      labelColor,
      label,
      labelLeft,
      top + CLIENT_HEIGHT / 2 + 0.5,
      left + width - labelLeft - 2,
    );
  }
  context.globalAlpha = 1;
}

// Failed operations are hatched and indeterminate ones dashed, so that they differ by more than color.
function drawUnsuccessful(context, operation, color, top) {
  const { left, width } = operationExtent(operation);
  const isIndeterminate = operation.outcome === "info";
  context.strokeStyle = color;
  context.lineWidth = isIndeterminate ? 2 : 1;
  context.setLineDash(isIndeterminate ? [4, 3] : []);
  context.strokeRect(left + 1, top + 3, width - 2, CLIENT_HEIGHT - 6);
  context.setLineDash([]);
  if (isIndeterminate) return;

  const hatchLeft = Math.max(left, gutterWidth - 8) + 3;
  const hatchRight = Math.min(left + width, canvasWidth + 8) - 4;
  context.beginPath();
  for (let x = hatchLeft; x < hatchRight; x += 5) {
    context.moveTo(x, top + CLIENT_HEIGHT - 3);
    context.lineTo(x + 4, top + 3);
  }
  context.stroke();
}

// Outlines an operation that is selected or part of a finding, and labels the latter.
function drawHighlight(context, operation, top) {
  const { left, width } = operationExtent(operation);
  const isInFinding = view.findingLabels.has(operation.index);
  context.strokeStyle = isInFinding ? colors.found : colors.ink;
  context.lineWidth = 2.5;
  context.strokeRect(left - 1, top + 1, Math.max(4, width + 2), CLIENT_HEIGHT - 2);
  if (!isInFinding) return;

  context.font = BOLD_FONT;
  const label = printable(view.findingLabels.get(operation.index));
  const labelWidth = context.measureText(label).width + 6;
  const fitsOnTheRight = left + width + 3 + labelWidth <= canvasWidth;
  const labelLeft = fitsOnTheRight ? left + width + 2 : left - labelWidth - 2;
  fillRect(context, colors.paper, labelLeft, top + 1, labelWidth, CLIENT_HEIGHT - 2);
  drawLabel(context, colors.found, label, labelLeft + 3, top + CLIENT_HEIGHT / 2 + 0.5, Infinity);
  context.font = FONT;
}

// Returns the vertical position of a latency, on a logarithmic scale from 0.1 ms to 10 s.
function latencyY(row, ms) {
  const clampedMs = Math.min(10_000, Math.max(0.1, ms));
  const fraction = (Math.log10(clampedMs) + 1) / 5;
  return row.top + LATENCY_HEIGHT - fraction * (LATENCY_HEIGHT - 2);
}

function chartAxisLabels(row) {
  return [
    [hasWideGutter() ? `${row.name} 1 s` : "1 s", latencyY(row, 1000)],
    ["1 ms", latencyY(row, 1)],
    ["rate", row.top + CHART_HEIGHT - 8],
  ];
}

// Draws the latencies as dots, and the throughput as columns below them.
function drawChart(context, row) {
  const isTimeInView = ([time]) => view.begin <= time && time <= view.end;
  for (const [time, ms, color] of row.chart.latencies.filter(isTimeInView)) {
    fillRect(context, colors[color], xOf(time) - 1, latencyY(row, ms) - 1, 2.5, 2.5);
  }

  const columns = new Map();
  for (const [time, count, hasFailed] of row.chart.completions.filter(isTimeInView)) {
    const index = Math.floor(xOf(time) / THROUGHPUT_COLUMN_WIDTH);
    if (!columns.has(index)) columns.set(index, { successes: 0, errors: 0 });
    columns.get(index)[hasFailed ? "errors" : "successes"] += count;
  }
  const highestTotal = Math.max(
    1,
    ...[...columns.values()].map(({ successes, errors }) => successes + errors),
  );
  const bottom = row.top + CHART_HEIGHT;
  for (const [index, { successes, errors }] of columns) {
    const left = index * THROUGHPUT_COLUMN_WIDTH;
    const width = THROUGHPUT_COLUMN_WIDTH - 1;
    const successHeight = (successes / highestTotal) * THROUGHPUT_HEIGHT;
    const errorHeight = (errors / highestTotal) * THROUGHPUT_HEIGHT;
    fillRect(context, colors.ok, left, bottom - successHeight, width, successHeight);
    fillRect(context, colors.info, left, bottom - successHeight - errorHeight, width, errorHeight);
  }
}
