"use strict";

const HEIGHTS = { colours: 28, heat: 12, motion: 84, layer: 7 }; // pixels

/** A lane of a feature: its picture, and what its curves show at a time. See page.py. */
class Lane {
  constructor(feature, lane) {
    Object.assign(this, lane, { feature });
    const canvas = (what) => h("canvas", { role: "img", "aria-label": `${feature.title}: ${what}` });
    const legend = (...content) => h("p", { class: "legend" }, content);
    this.element = h("div", { class: "lane" });
    if (!this.curves.length) {
      const [start, end] = this.layers?.[0][0] ?? [];
      const bars = () => (this.key === "windows" ? `Each row sees ${(end - start).toFixed(2)} s` : counted(this.layers.flat().length, this.key.slice(0, -1)));
      const what = this.layers ? bars() : `${this.key}: similar moments have similar colours`;
      this.element.append(legend(h("small", {}, what)), (this.canvas = canvas(what)));
    }
    for (const curve of this.curves) {
      Object.assign(curve, { canvas: canvas(`${this.unit} of ${curve.label}`), value: h("b") });
      this.element.append(legend(`${shortLabel(curve.label)} `, curve.value), curve.canvas);
    }
    if (this.unit === "probability") this.element.append(legend(colourScale("0", "100 %", this.is_exact ? "probability" : "probability, the highest of the rows at each place")));
  }

  /** x: seconds → pixels */
  draw(width, x) {
    if (this.layers) this.drawWindows(sharpen(this.canvas, width, this.layers.length * HEIGHTS.layer), x);
    if (this.colours) this.drawColours(sharpen(this.canvas, width, HEIGHTS.colours), x);
    for (const { canvas, values } of this.curves) {
      if (this.unit === "probability") this.drawHeat(sharpen(canvas, width, HEIGHTS.heat), values, width, x);
      else drawSteps(sharpen(canvas, width, HEIGHTS.motion), this.edges, values, x, HEIGHTS.motion, Math.max(0.01, ...values), " px");
    }
  }

  drawColours(context, x) {
    const colours = bytesOf(this.colours);
    for (let k = 0; k + 1 < this.edges.length; k++) {
      context.fillStyle = `rgb(${colours.subarray(3 * k, 3 * k + 3)})`;
      context.fillRect(Math.floor(x(this.edges[k])), 0, Math.ceil(x(this.edges[k + 1]) - x(this.edges[k])) + 1, HEIGHTS.colours);
    }
  }

  /** Windows that overlap, below each other. */
  drawWindows(context, x) {
    this.layers.forEach((windows, layer) => {
      for (const [start, end] of windows) context.fillRect(x(start), layer * HEIGHTS.layer, Math.max(1, x(end) - x(start) - 1), HEIGHTS.layer - 2);
    });
  }

  /** Each pixel shows the highest of its moments: one second in three hours can be seen. */
  drawHeat(context, values, width, x) {
    const highest = new Array(width);
    values.forEach((value, k) => {
      const first = Math.floor(x(this.edges[k]));
      const stop = Math.min(width, Math.max(first + 1, Math.floor(x(this.edges[k + 1]))));
      for (let pixel = Math.max(0, first); pixel < stop; pixel++) highest[pixel] = Math.max(highest[pixel] ?? 0, value);
    });
    const colourOf = depths();
    highest.forEach((value, pixel) => {
      context.fillStyle = `rgb(${colourOf(value)})`;
      context.fillRect(pixel, 0, 1.5, HEIGHTS.heat);
    });
  }

  /** Tell the values of the row at a time. Where a moment stands for several rows, the server is asked for them. */
  tell(seconds) {
    this.seconds = seconds;
    const known = [(this.is_exact || saved) && this, this.exact].find((lane) => lane && momentAt(lane.edges, seconds) >= 0);
    if (!known && this.curves.length && !saved) this.askAround(seconds);
    for (const { label, value } of this.curves) {
      const number = known?.curves.find((curve) => curve.label === label)?.values[momentAt(known.edges, seconds)] ?? 0;
      const [text, roughly] = this.unit === "probability" ? [percent(number), "up to "] : [`${number.toFixed(1)} px`, "about "];
      value.textContent = known ? (known.is_exact ? "" : roughly) + text : "";
    }
  }

  /** One request at a time: the last one wins. */
  async askAround(seconds) {
    if (this.isAsking || seconds === this.asked) return;
    [this.isAsking, this.asked] = [true, seconds];
    const lanes = await ask(`api/features/${this.feature.id}/values?seconds=${seconds}`).catch(() => []);
    [this.isAsking, this.exact] = [false, lanes.find((lane) => lane.key === this.key)];
    this.tell(this.seconds);
  }
}

/** The index of the moment at a time; -1 outside. */
const momentAt = (edges, seconds) => (seconds < edges.at(-1) ? edges.findLastIndex((edge) => edge <= seconds) : -1);
