"use strict";

const BAR_HEIGHT = 22; // pixels
const MIN_LABELED_WIDTH = 24; // pixels
const MARK_HEIGHT = 12; // pixels, of the strip between the true and the predicted labels
const HATCH_SPACING = 6; // pixels
const GOLDEN_ANGLE = 137.508; // degrees of hue; keeps any number of consecutive colors apart
const UNLABELED_COLOR = "#9a9a9a";
// Tableau 20, as in matplotlib's `tab20`: first its strong colors, then its light ones. Its grays would look unlabeled.
const PALETTE = [
  "#1f77b4", "#ff7f0e", "#2ca02c", "#d62728", "#9467bd", "#8c564b", "#e377c2", "#bcbd22", "#17becf",
  "#aec7e8", "#ffbb78", "#98df8a", "#ff9896", "#c5b0d5", "#c49c94", "#f7b6d2", "#dbdb8d", "#9edae5",
];
const NEEDS_WHITE_TEXT = ["#1f77b4", "#d62728", "#8c564b"]; // black has a contrast below 4.5:1 on these

/** The color of a label by its rank in frequency, or of no label. Rare labels are muted, so that the palette stands out. */
function labelColor(rank) {
  if (!Number.isInteger(rank)) return UNLABELED_COLOR;
  return PALETTE[rank] ?? `hsl(${GOLDEN_ANGLE * rank} 28% 62%)`;
}

const measureBars = (bars) => BAR_HEIGHT * bars.reduce((count, { layer }) => Math.max(count, layer + 1), 0);

/**
 * The lane of a segment table: labeled bars, and the rows at the playhead. See `build_lane` in label_tables.py.
 *
 *     true labels   | sitting        | falling  |
 *     mistakes               ////////
 *     predictions   | sitting | falling         |
 */
class SegmentLane {
  constructor(feature, { ranges, bars, true_bars: trueBars, mistakes }) {
    Object.assign(this, { ranges, bars, trueBars, mistakes });
    this.hasTruth = trueBars.length > 0;
    this.count = pluralize(ranges.length, "segment");
    const comparison = this.hasTruth ? `, true labels above predictions, which differ in ${pluralize(mistakes.length, "time range")}` : "";
    this.canvas = h("canvas", { role: "img", "aria-label": `${feature.title}: ${this.count}${comparison}` });
    this.legend = h("p", { class: "legend single-line" });
    this.trueLegend = h("p", { class: "legend single-line" });
    this.element = h("div", { class: "lane" }, this.hasTruth ? [this.trueLegend, this.canvas, this.legend] : [this.legend, this.canvas]);
  }

  /** `x` maps seconds to pixels. */
  draw(width, x) {
    const top = this.hasTruth ? measureBars(this.trueBars) + MARK_HEIGHT : 0;
    const context = hiDpiContext(this.canvas, width, top + measureBars(this.bars));
    const visibleX = (seconds) => clamp(x(seconds), 0, width);
    this.drawBars(context, this.trueBars, 0, visibleX);
    this.drawBars(context, this.bars, top, visibleX);
    this.drawMistakes(context, top - MARK_HEIGHT, width, visibleX);
  }

  drawBars(context, bars, offset, x) {
    for (const { start, end, label, rank, layer } of bars) {
      const [left, right, top] = [x(start), x(end), offset + layer * BAR_HEIGHT];
      if (right <= left) continue;
      const bar = new Path2D();
      bar.rect(left, top, Math.max(1, right - left - 1), BAR_HEIGHT - 2);
      context.fillStyle = labelColor(rank);
      context.fill(bar);
      if (right - left < MIN_LABELED_WIDTH) continue;
      context.save();
      context.clip(bar);
      context.fillStyle = NEEDS_WHITE_TEXT.includes(labelColor(rank)) ? "#fff" : "#000";
      context.fillText(label, left + 4, top + BAR_HEIGHT - 8);
      context.restore();
    }
  }

  /** Hatch the mistakes. The outline keeps one visible even if it is narrower than the hatching. */
  drawMistakes(context, top, width, x) {
    const marks = new Path2D();
    for (const [start, end] of this.mistakes) {
      if (x(end) > x(start)) marks.rect(x(start), top, Math.max(1, x(end) - x(start) - 1), MARK_HEIGHT - 2);
    }
    Object.assign(context, { strokeStyle: cssColor("wrong"), lineWidth: 1.5 }).stroke(marks);
    context.clip(marks);
    for (let left = -MARK_HEIGHT; left < width; left += HATCH_SPACING) {
      context.moveTo(left, top + MARK_HEIGHT);
      context.lineTo(left + MARK_HEIGHT, top);
    }
    context.stroke();
  }

  showValues(seconds) {
    const here = this.ranges.filter(({ start, end }) => isDuring(seconds, start, end));
    if (this.shown === (this.shown = JSON.stringify(here))) return;
    const describe = ({ start, end, label, details, true_label: truth = "", other_details: otherDetails }) => [
      h("b", {}, label || (truth ? "no label" : formatRange(start, end))), " ", isMistake([truth, label]) && h("b", { class: "failure" }, "✗ wrong "), h("small", {}, otherDetails ?? details), " "];
    const rows = here.length ? here.map(describe) : !this.hasTruth && h("small", {}, this.count);
    this.legend.replaceChildren(...presentChildren([this.hasTruth && h("small", {}, "Predicted "), rows]));
    const truths = new Set(here.map((range) => range.true_label).filter(Boolean));
    this.trueLegend.replaceChildren(h("small", {}, "True "), h("b", {}, [...truths].join(", ")));
  }
}
