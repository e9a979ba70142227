"use strict";

const MAP_MARGIN = 26; // pixels, for the axis labels
const HOVER_RADIUS = 12; // pixels between the pointer and a dot that it hovers
const ARROWS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

/** A PCA scatter plot of all time steps. A `place` is in PCA coordinates; a `pixel` is [x, y] on the canvas. */
class EmbeddingMap {
  points = [];

  /** `onselect` is called with [left, bottom, right, top] in PCA coordinates, or null. `tables` is the LabelPanel. */
  constructor(tables, onselect) {
    Object.assign(this, { tables, onselect, legend: h("div", { class: "map-legend" }) });
    const at = (event) => [event.offsetX, event.offsetY];
    this.canvas = h("canvas", {
      tabindex: 0, role: "application", "aria-label": "PCA plot of all embeddings. The arrow keys move the selection",
      onpointerdown: (event) => event.button === 0 && this.press(at(event), event.pointerId), onpointermove: (event) => this.move(at(event)),
      onpointerup: (event) => this.release(at(event)), onpointercancel: () => (this.pressed = null), onpointerleave: () => this.hover(), onkeydown: (event) => this.onkey(event),
    });
    this.tip = h("div", { class: "tip", hidden: true });
    this.caption = h("p", { class: "faint" }, "Indexing…");
    this.element = h("section", {}, h("h2", {}, "Embeddings (PCA)"), tables.coloring, h("div", { class: "map" }, this.canvas, this.tip), this.legend, this.caption);
  }

  /** Show a text in place of the dots. The empty plot keeps its place only if they are still to come. */
  showStatus(text, isPending) {
    this.canvas.parentElement.hidden = !isPending;
    this.points = [];
    this.caption.textContent = text;
    this.draw();
  }

  show({ points, rows, point_labels: labels }, title) {
    this.canvas.parentElement.hidden = false;
    this.points = points.map(([video, seconds, x, y, color]) => ({ video, seconds, place: [x, y], color }));
    labels?.forEach((label, index) => Object.assign(this.points[index], { label, color: this.tables.getColor(label) }));
    this.legend.replaceChildren(labels ? chipList("Legend", sortByFrequency(labels), (label) => this.tables.createLabel(label)) : "");
    this.ranges = [0, 1].map((axis) => {
      const values = this.points.map((point) => point.place[axis]);
      const [low, high] = [Math.min(...values), Math.max(...values)];
      return { middle: (low + high) / 2, length: Math.max(high - low, 1e-3) };
    });
    const sample = points.length < rows ? `${points.length.toLocaleString("en")} of ` : "";
    this.caption.textContent = `${sample}${pluralize(rows, "embedding")} of ${title}. Colors match the video timelines. Hover to preview, click to play, drag to select.`;
    this.draw();
  }

  /** Fade the dots of all other videos. */
  highlight(videos) {
    this.highlighted = new Set(videos.map((video) => video.id));
    this.draw();
  }

  scale = (axis) => ((axis ? -1 : 1) * (this.size[axis] - 2 * MAP_MARGIN)) / this.ranges[axis].length;
  toPixel = (place) => place.map((value, axis) => this.size[axis] / 2 + (value - this.ranges[axis].middle) * this.scale(axis));
  toPlace = (pixel) => pixel.map((value, axis) => this.ranges[axis].middle + (value - this.size[axis] / 2) / this.scale(axis));

  draw() {
    const [width, height] = (this.size = [this.canvas.parentElement.clientWidth, this.canvas.parentElement.clientHeight]);
    const context = hiDpiContext(this.canvas, width, height);
    if (!this.points.length) return;
    context.textAlign = "center";
    context.fillText("first principal component →", width / 2, height - 6);
    context.rotate(-Math.PI / 2);
    context.fillText("second principal component →", -height / 2, 15);
    context.rotate(Math.PI / 2);
    const areFew = this.points.filter((point) => this.highlighted.has(point.video)).length < 1000;
    for (const point of this.points) {
      point.pixel = this.toPixel(point.place);
      context.globalAlpha = this.highlighted.has(point.video) ? 0.85 : 0.04;
      context.fillStyle = point.color;
      context.beginPath();
      context.arc(...point.pixel, areFew && this.highlighted.has(point.video) ? 4 : 2.2, 0, 2 * Math.PI);
      context.fill();
    }
    if (!this.box) return;
    const [from, to] = this.box.map(this.toPixel);
    Object.assign(context, { globalAlpha: 1, lineWidth: 1.5, strokeStyle: cssColor("mark") });
    context.strokeRect(...from, to[0] - from[0], to[1] - from[1]);
  }

  /** The dot nearest to a pixel, if one is in reach. */
  pointAt(pixel) {
    const near = this.points.filter((point) => this.highlighted.has(point.video) && distance(point.pixel, pixel) < HOVER_RADIUS);
    return near.sort((a, b) => distance(a.pixel, pixel) - distance(b.pixel, pixel))[0];
  }

  hover(point) {
    if (point === this.hovered) return;
    this.hovered = point;
    this.tip.hidden = !point;
    if (!point) return;
    this.tip.replaceChildren(frameThumbnail(point.video, point.seconds), `${videoById.get(point.video).name} ${formatTime(point.seconds)}`, point.label ? h("p", {}, point.label) : "");
    const [x, y] = point.pixel.map((value, axis) => (value < this.size[axis] / 2 ? `${value + HOVER_RADIUS}px` : `calc(${value - HOVER_RADIUS}px - 100%)`));
    this.tip.style.translate = `${x} ${y}`;
  }

  press(pixel, pointer) {
    this.pressed = this.points.length ? pixel : null;
    this.canvas.setPointerCapture(pointer);
  }

  move(pixel) {
    this.hover(this.pressed ? undefined : this.pointAt(pixel));
    if (!this.pressed) return;
    this.box = [this.pressed, pixel].map(this.toPlace);
    this.draw();
  }

  release(pixel) {
    const [pressed, point] = [this.pressed, this.pointAt(pixel)];
    this.pressed = null;
    if (!pressed) return;
    const isClick = distance(pressed, pixel) <= DRAG_THRESHOLD;
    this.choose(isClick ? null : [pressed, pixel]);
    if (isClick && point) location.hash = videoUrl(videoById.get(point.video).name, point.seconds);
  }

  /** The arrow keys select a cell of a 7 × 7 grid. */
  onkey(event) {
    if (!ARROWS[event.key] || !this.points.length) return;
    event.preventDefault();
    this.field = this.field?.map((index, axis) => clamp(index + ARROWS[event.key][axis], 0, 6)) ?? [3, 3];
    this.choose([0, 1].map((corner) => this.field.map((index, axis) => ((index + corner) / 7) * this.size[axis])));
  }

  /** Select the rectangle between two pixels; null clears the selection. */
  choose(pixels) {
    this.box = pixels?.map(this.toPlace);
    this.draw();
    this.onselect(pixels && [Math.min, Math.max].flatMap((extreme) => [0, 1].map((axis) => extreme(this.box[0][axis], this.box[1][axis]))));
  }
}

/** The distinct labels, the most frequent first. */
function sortByFrequency(labels) {
  const counts = new Map();
  for (const label of labels) counts.set(label, (counts.get(label) ?? 0) + 1);
  return [...counts.keys()].sort((a, b) => counts.get(b) - counts.get(a) || compareNames(a, b));
}

const distance = (a, b) => Math.hypot(a[0] - b[0], a[1] - b[1]);
