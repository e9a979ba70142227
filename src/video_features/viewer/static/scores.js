"use strict";

const CURVE_HEIGHT = 56; // pixels
const MIN_SCORE_RANGE = 0.01; // keeps equal scores drawable, and the 8-bit index's rounding errors small
const HIT_GAP = 2; // pixels; separates adjacent hits
const MAX_HIT_OPACITY = 0.4; // the curve stays legible on top

/** The axis that all curves of a search share: from their lowest score to that of the best hit. */
function scoreScale(spans, curves) {
  const high = Math.max(...spans.map((span) => span.score));
  const lowest = Math.min(...curves.map((curve) => Math.min(...curve.scores)));
  return { low: Math.min(lowest, high - MIN_SCORE_RANGE), high };
}

/** The hits in one video, including near duplicates, as {start, end, opacity}. */
function shadedHits({ spans, curves }, video) {
  const { low, high } = scoreScale(spans, curves);
  const hits = listAllHits(spans).filter((hit) => hit.video === video);
  return hits.map(({ start, end, score }) => {
    const strength = clamp((score - low) / (high - low), 0, 1);
    // Every scene has a hit, however poor. Cubing keeps a long, mediocre hit from outweighing a brief, strong one.
    return { start, end, opacity: MAX_HIT_OPACITY * strength ** 3 };
  });
}

/** The score of a curve's bin; undefined if nothing was embedded at that time. */
const scoreIn = (curve, bin) => (curve.gaps.includes(bin) ? undefined : curve.scores[bin]);

/** Draw curves on top of their shaded hits. `x` maps seconds to pixels. */
function drawScores(context, { curves, hits, scale }, x, height) {
  context.fillStyle = cssColor("hit");
  for (const { start, end, opacity } of hits) {
    context.globalAlpha = opacity;
    context.fillRect(x(start), 0, Math.max(2, x(end) - x(start) - HIT_GAP), height);
  }
  context.globalAlpha = 1;
  for (const { edges, scores, gaps } of curves) {
    const values = [...scores];
    for (const bin of gaps) values[bin] = null;
    drawSteps(context, edges, values, x, height, scale.high, "", scale.low);
  }
}

/** The similarity of a video over time. Click to play from a position, or use the arrow keys and Enter. */
class ScoreCurve {
  /** `search` is the query string of the results' URL. */
  constructor(curve, hits, scale, search) {
    Object.assign(this, { name: curve.name, curves: [curve], hits, scale, search, end: curve.edges.at(-1), at: 0 });
    this.canvas = h("canvas", {
      tabindex: 0, role: "slider", "aria-label": `Similarity of ${this.name} to the query over time. Enter plays`, "aria-valuemin": 0, "aria-valuemax": this.end,
      onclick: (event) => this.play((event.offsetX / this.canvas.clientWidth) * this.end), onkeydown: (event) => this.onkey(event),
      onfocus: () => this.draw(), onblur: () => this.draw(),
    });
    this.element = h("li", {}, h("a", { href: withOrigin(videoUrl(this.name), { search }) }, this.name), this.canvas);
  }

  play(seconds) {
    location.hash = withOrigin(videoUrl(this.name, seconds), { search: this.search });
  }

  onkey(event) {
    const step = { ArrowLeft: -0.01, ArrowRight: 0.01 }[event.key];
    if (event.key === "Enter") this.play(this.at);
    if (!step) return;
    event.preventDefault();
    this.at = clamp(this.at + step * this.end, 0, this.end);
    this.draw();
  }

  draw() {
    const width = this.canvas.clientWidth;
    const context = hiDpiContext(this.canvas, width, RULER_HEIGHT + CURVE_HEIGHT);
    if (!width) return;
    drawRuler(context, 0, this.end, width);
    context.translate(0, RULER_HEIGHT);
    const x = (seconds) => (seconds / this.end) * width;
    drawScores(context, this, x, CURVE_HEIGHT);
    context.fillStyle = cssColor("wrong");
    if (document.activeElement === this.canvas) context.fillRect(Math.min(x(this.at), width - 2), 0, 2, CURVE_HEIGHT);
    this.canvas.setAttribute("aria-valuenow", this.at.toFixed(2));
    this.canvas.setAttribute("aria-valuetext", formatTime(this.at));
  }
}
