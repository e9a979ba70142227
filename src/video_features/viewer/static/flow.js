"use strict";

/** The optical flow at one time, and the key to its colors. See `_flow_payload` in payloads.py. */
class FlowFigure {
  image = h("img", { alt: "Optical flow at this time", onload: () => this.onload(), onerror: () => this.loadWanted() });
  time = h("span");
  scale = h("span");
  key = h("div", { class: "flow-key" }, h("i", { role: "img", "aria-label": "Color wheel of the directions" }), this.scale);
  element = h("figure", { class: "flow", hidden: true }, this.image, h("figcaption", { class: "faint" }, this.time, this.key));

  /** Show the flow of the timeline's `features`, if any. A time that is only hovered over is named. */
  show(features, seconds, isHovered) {
    const feature = features.find(({ flow }) => flow?.ranges.some(([start, end]) => isDuring(seconds, start, end)));
    this.element.classList.toggle("in-gap", !feature); // keeps its place
    if (!feature || exported) return;
    this.time.textContent = isHovered ? `Optical flow at the pointer, ${formatTime(seconds, 2)}` : "Optical flow of this frame";
    this.scale.textContent = `Hue is the direction. White is still, and full color is ${Number(feature.flow.full_scale.toFixed(1))} px or more.`;
    this.wanted = `flow/${feature.id}.jpg?seconds=${seconds.toFixed(6)}`;
    if (this.image.complete) this.loadWanted();
  }

  onload() {
    this.element.hidden = false;
    this.loadWanted();
  }

  /** At most one request is in flight; the latest position wins. */
  loadWanted() {
    if (this.image.getAttribute("src") !== this.wanted) this.image.src = this.wanted;
  }
}
