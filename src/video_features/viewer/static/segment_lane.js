"use strict";

const BAR_HEIGHT = 22; // pixels
const MIN_LABELED_WIDTH = 24; // pixels
const GOLDEN_ANGLE = 137.508; // degrees of hue; keeps any number of consecutive colors apart

const labelColor = (index) => `hsl(${200 + GOLDEN_ANGLE * index} 65% 68%)`;

/** The lane of a segment table: labeled bars, and the rows at the playhead. See label_tables.py. */
class SegmentLane {
  constructor(feature, { ranges }) {
    this.ranges = ranges;
    this.layers = ranges.reduce((count, { layer }) => Math.max(count, layer + 1), 1);
    this.count = pluralize(ranges.length, "segment");
    this.canvas = h("canvas", { role: "img", "aria-label": `${feature.title}: ${this.count}` });
    this.legend = h("p", { class: "legend single-line" });
    this.element = h("div", { class: "lane" }, this.legend, this.canvas);
  }

  /** `x` maps seconds to pixels. */
  draw(width, x) {
    const context = hiDpiContext(this.canvas, width, this.layers * BAR_HEIGHT);
    for (const { start, end, label, color, layer } of this.ranges) {
      const [left, right, top] = [Math.max(0, x(start)), Math.min(width, x(end)), layer * BAR_HEIGHT];
      if (right <= left) continue;
      const bar = new Path2D();
      bar.rect(left, top, Math.max(1, right - left - 1), BAR_HEIGHT - 2);
      context.fillStyle = labelColor(color);
      context.fill(bar);
      if (right - left < MIN_LABELED_WIDTH) continue;
      context.save();
      context.clip(bar);
      context.fillStyle = "#16181b"; // the bars are light in both color schemes
      context.fillText(label, left + 4, top + BAR_HEIGHT - 8);
      context.restore();
    }
  }

  showValues(seconds) {
    const here = this.ranges.filter(({ start, end }) => start <= seconds && seconds < end);
    if (this.shown === (this.shown = JSON.stringify(here))) return;
    const describe = ({ start, end, label, details }) => [h("b", {}, label || formatRange(start, end)), " ", h("small", {}, details), " "];
    this.legend.replaceChildren(...(here.length ? here.flatMap(describe) : [h("small", {}, this.count)]));
  }
}
