"use strict";

const HIT_LANE_HEIGHT = 64; // pixels

/** The top lane of a video that was opened from search results: the hit's range, and the query's curve. */
class HitLane {
  curves = [];
  canvas = h("canvas", { role: "img", "aria-label": "Cosine similarity to the query over time", hidden: true });
  legend = h("p", { class: "legend" });
  value = h("b");

  /** `query` is a SearchQuery, and `range` is [start, end]. One of them may be null. `noun` says what the range is. */
  constructor(query, range, noun, onselect) {
    Object.assign(this, { query, range });
    const hit = range && h("span", { class: "actions" }, `${noun} ${formatRange(...range)}`,
      !exported && h("button", { type: "button", onclick: () => onselect(range) }, `Select the ${noun.toLowerCase()}`));
    const heading = h("div", { class: "heading" }, query && h("h2", {}, `Search: ${query.title}`), hit);
    this.element = h("div", { class: "feature hit-lane" }, heading, this.legend, this.canvas);
  }

  /** Load the curve of a video. The search is repeated if its results are not cached, as after a reload. */
  async load(video, isWanted) {
    const showStatus = (text) => this.legend.replaceChildren(h("small", { role: "status" }, text));
    showStatus("Searching…");
    try {
      let found = finalResults.get(this.query.string);
      if (!found) {
        for await (const latest of this.query.search(showStatus, isWanted)) found = latest;
      }
      if (!found?.curves || !isWanted()) return this.legend.replaceChildren(); // a search by class has no curves
      this.curves = await this.query.fetchCurves(video.id);
      if (!this.curves.length) return showStatus("This video has no embeddings of the model that was searched.");
      this.hits = shadedHits(found, video.id);
      this.scale = scoreScale(found.spans, [...found.curves, ...this.curves]); // a detailed curve has deeper dips
      this.legend.replaceChildren("cosine similarity ", this.value);
      this.canvas.hidden = false;
    } catch (error) {
      showStatus(`Cannot display the query's curve: ${error.message}`);
    }
  }

  /** `x` maps seconds to pixels. */
  draw(width, x) {
    if (!this.canvas.hidden) drawScores(hiDpiContext(this.canvas, width, HIT_LANE_HEIGHT), this, x, HIT_LANE_HEIGHT);
  }

  showValues(seconds) {
    const scores = this.curves.map((curve) => scoreIn(curve, binAt(curve.edges, seconds))).filter((score) => score !== undefined);
    this.value.textContent = scores.length ? Math.max(...scores).toFixed(2) : "";
  }
}
