"use strict";

const HEIGHTS = { colors: 28, heat: 12, motion: 84, measure: 40, layer: 7 }; // pixels

/** One lane of a feature: its canvases, and the values of its curves at the playhead. See payloads.py. */
class Lane {
  constructor(feature, lane) {
    Object.assign(this, lane, { feature });
    this.isMeasure = !["probability", "pixels"].includes(this.unit);
    const canvas = (description) => h("canvas", { role: "img", "aria-label": `${feature.title}: ${description}` });
    const legend = (...content) => h("p", { class: "legend" }, content);
    this.element = h("div", { class: "lane" });
    if (!this.curves.length) {
      const description = this.layers ? this.describeBars() : `${this.key}: PCA of the embeddings as RGB; similar embeddings have similar colors`;
      this.element.append(legend(h("small", {}, description)), (this.canvas = canvas(description)));
    }
    for (const curve of this.curves) {
      Object.assign(curve, { canvas: canvas(`${this.unit || "value"} of ${curve.label}`), value: h("b") });
      this.element.append(legend(`${curve.name} `, curve.value, this.isMeasure && this.unit !== "" && h("small", {}, ` (${this.unit})`)), curve.canvas);
    }
    if (this.unit === "probability") this.element.append(legend(colorLegend("0", "100%", this.is_exact ? "probability" : "probability, maximum per pixel")));
  }

  describeBars() {
    const durations = this.layers.flat().map(([start, end]) => (end - start).toFixed(2));
    if (this.key === "coverage") return "The time that the time steps cover";
    if (this.key !== "windows") return pluralize(durations.length, this.key.slice(0, -1));
    return new Set(durations).size === 1 ? `Each window covers ${durations[0]} s` : "The range of each time step";
  }

  /** `x` maps seconds to pixels. */
  draw(width, x) {
    if (this.layers) this.drawWindows(hiDpiContext(this.canvas, width, this.layers.length * HEIGHTS.layer), x);
    if (this.colours) this.drawColors(hiDpiContext(this.canvas, width, HEIGHTS.colors), x);
    for (const curve of this.curves) {
      const gaps = new Set(curve.gaps);
      const values = curve.values.map((value, bin) => (gaps.has(bin) ? null : value));
      if (this.unit === "probability") this.drawHeat(hiDpiContext(curve.canvas, width, HEIGHTS.heat), values, width, x);
      else if (this.isMeasure) this.drawMeasure(hiDpiContext(curve.canvas, width, HEIGHTS.measure), values, x);
      else drawSteps(hiDpiContext(curve.canvas, width, HEIGHTS.motion), this.edges, values, x, HEIGHTS.motion, Math.max(0.01, ...values), " px");
    }
  }

  /** The axis includes 0, which is at the top for loudness. */
  drawMeasure(context, values, x) {
    const min = Math.min(0, ...values);
    const max = this.axis_max ?? Math.max(0, ...values);
    drawSteps(context, this.edges, values, x, HEIGHTS.measure, max > min ? max : 0.01, "", min);
  }

  drawColors(context, x) {
    const colors = fromBase64(this.colours);
    for (let k = 0; k + 1 < this.edges.length; k++) {
      const color = colors.subarray(3 * k, 3 * k + 3);
      if (!color.some(Boolean)) continue; // black marks a gap
      context.fillStyle = `rgb(${color})`;
      context.fillRect(Math.floor(x(this.edges[k])), 0, Math.ceil(x(this.edges[k + 1]) - x(this.edges[k])) + 1, HEIGHTS.colors);
    }
  }

  /** Draw overlapping windows in stacked rows. */
  drawWindows(context, x) {
    this.layers.forEach((windows, layer) => {
      for (const [start, end] of windows) context.fillRect(x(start), layer * HEIGHTS.layer, Math.max(1, x(end) - x(start) - 1), HEIGHTS.layer - 2);
    });
  }

  /** Each pixel shows the maximum of its bins, so that one second in three hours stays visible. */
  drawHeat(context, values, width, x) {
    const highest = new Array(width);
    values.forEach((value, k) => {
      if (value === null) return;
      const first = Math.floor(x(this.edges[k]));
      const stop = Math.min(width, Math.max(first + 1, Math.floor(x(this.edges[k + 1]))));
      for (let pixel = Math.max(0, first); pixel < stop; pixel++) highest[pixel] = Math.max(highest[pixel] ?? 0, value);
    });
    const toColor = heatmapPalette();
    highest.forEach((value, pixel) => {
      context.fillStyle = `rgb(${toColor(value)})`;
      context.fillRect(pixel, 0, 1.5, HEIGHTS.heat);
    });
  }

  /** Show the values at a time. If a bin covers several time steps, fetch the exact values. */
  showValues(seconds) {
    this.seconds = seconds;
    const known = [(this.is_exact || exported) && this, this.exact].find((lane) => lane && binAt(lane.edges, seconds) >= 0);
    if (!known && this.curves.length && !exported) this.fetchExactValues(seconds);
    for (const { label, value } of this.curves) {
      const curve = known?.curves.find((other) => other.label === label);
      const bin = known && binAt(known.edges, seconds);
      const number = curve?.values[bin] ?? 0;
      const [text, roughly] = this.unit === "probability" ? [percent(number), "up to "] : [this.isMeasure ? formatNumber(number, number <= -10 ? 1 : 3) : `${number.toFixed(1)} px`, "about "];
      value.textContent = known && !(curve ?? known.curves[0])?.gaps?.includes(bin) ? (known.is_exact ? "" : roughly) + text : "";
    }
  }

  /** At most one request is in flight; the latest position wins. */
  async fetchExactValues(seconds) {
    if (this.isFetching || seconds === this.fetchedSeconds) return;
    [this.isFetching, this.fetchedSeconds] = [true, seconds];
    const lanes = await fetchJson(`api/features/${this.feature.id}/values?seconds=${seconds}`).catch(() => []);
    [this.isFetching, this.exact] = [false, lanes.find((lane) => lane.key === this.key && lane.unit === this.unit)];
    this.showValues(this.seconds);
  }
}

/** The index of the bin that contains a time, or -1. */
const binAt = (edges, seconds) => (seconds < edges.at(-1) ? edges.findLastIndex((edge) => edge <= seconds) : -1);
