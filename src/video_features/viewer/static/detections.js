"use strict";

const KEYPOINT_RADIUS = 3; // pixels
let areDetectionsShown = true; // in all videos

/** Create an SVG element. Its text is never parsed as markup. */
function svg(tag, attributes = {}, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...presentChildren(children));
  return element;
}

/** The detections of one feature near the playhead. See detections.py. */
class DetectionSource {
  constructor(feature, onload) {
    Object.assign(this, { feature, onload });
  }

  /** The detections at a time, as {feature, step, text, box, points}. Coordinates are fractions of the frame. */
  at(seconds) {
    const { start, end, steps = [], starts, ends, texts, boxes, keypoints } = this.loaded ?? {};
    const isCovered = isDuring(seconds, start, end);
    const isRunningOut = seconds > (this.fetchedSeconds + end) / 2;
    if (!isCovered || isRunningOut) this.fetch(seconds);
    const isMeasured = (point) => !point.includes(null);
    const found = [];
    steps.forEach((step, k) => {
      if (!isDuring(seconds, starts[k], ends[k])) return;
      const corners = boxes?.[k].every(isMeasured) ? boxes[k] : null;
      found.push({ feature: this.feature, step, text: texts?.[k], box: corners && boundingBox(corners), points: keypoints?.[k].filter(isMeasured) ?? [] });
    });
    return found;
  }

  /** At most one request is in flight; the latest position wins. */
  async fetch(seconds) {
    if (this.isFetching || seconds === this.fetchedSeconds || this.loaded?.problem) return;
    [this.isFetching, this.fetchedSeconds] = [true, seconds];
    this.loaded = await fetchJson(`api/features/${this.feature.id}/detections?seconds=${seconds}`).catch(showError);
    this.isFetching = false;
    this.onload(this);
  }
}

const share = (fraction) => `${100 * fraction}%`;

/** A label above the left corner of an area, unless the frame has no room there. */
function drawLabel(text, { x, y, width }) {
  const [isAtTop, isAtRight] = [y < 0.06, x > 0.85];
  const anchor = clamp(isAtRight ? x + width : x, 0, 1);
  return svg("text", { x: share(anchor), y: share(Math.max(0, y)), dy: isAtTop ? 14 : -4, "text-anchor": isAtRight ? "end" : "start" }, text);
}

function boundingBox(points) {
  const [xs, ys] = [points.map(([x]) => x), points.map(([, y]) => y)];
  const [x, y] = [Math.min(...xs), Math.min(...ys)];
  return { x, y, width: Math.max(...xs) - x, height: Math.max(...ys) - y };
}

/** The boxes and keypoints of the current time, on top of the player. Clicks pass through to its controls. */
class DetectionOverlay {
  sources = [];
  visible = [];
  seconds = 0;
  element = svg("svg", { class: "detections", role: "img", "aria-label": "Detections at this time" });
  layer = h("div", { class: "detection-layer" }, this.element);
  checkbox = h("input", { type: "checkbox", checked: areDetectionsShown, onchange: () => this.toggle() });
  note = h("span", { class: "failure" });
  control = h("div", { class: "tools", hidden: true }, h("label", {}, this.checkbox, "Detections"), this.note);

  /** `chosen` is the box to highlight at first, as {title, step}. `onclick` precedes a click's choice, and `onchange` follows a change of `selected`. */
  constructor(player, chosen, onclick, onchange) {
    Object.assign(this, { player, chosen, onclick, onchange });
    new ResizeObserver(() => this.place()).observe(player);
    for (const name of ["resize", "emptied"]) player.addEventListener(name, () => this.place());
    player.addEventListener("fullscreenchange", () => this.followFullscreen());
    player.addEventListener("click", (event) => this.click(event));
    player.addEventListener("pointermove", (event) => player.classList.toggle("on-box", Boolean(this.boxAt(event))));
  }

  setVideo({ features, playing }) {
    this.sources = features.filter((feature) => playing && feature.has_detections).map((feature) => new DetectionSource(feature, (source) => this.onload(source)));
    this.control.hidden = !this.sources.length;
    this.drawnKey = null;
    this.note.textContent = "";
    this.show(this.seconds);
  }

  onload({ feature, loaded }) {
    if (loaded?.problem) this.note.textContent = `${feature.title} is not drawn: ${loaded.problem}`;
    this.show(this.seconds);
  }

  /** Cover exactly the frame, which the player centers between black bars. */
  place() {
    const { videoWidth, videoHeight } = this.player;
    const { width, height } = this.player.getBoundingClientRect();
    const scale = videoWidth ? Math.min(width / videoWidth, height / videoHeight) : 0;
    Object.assign(this.element.style, { width: `${scale * videoWidth}px`, height: `${scale * videoHeight}px` });
  }

  /** A player in fullscreen covers the page, except for a popover that opens after it. */
  followFullscreen() {
    const isFullscreen = document.fullscreenElement === this.player;
    this.layer.popover = isFullscreen ? "manual" : null;
    if (isFullscreen) this.layer.showPopover?.();
  }

  toggle() {
    this.checkbox.checked = areDetectionsShown = !areDetectionsShown;
    this.show(this.seconds);
  }

  show(seconds) {
    this.seconds = seconds;
    this.visible = areDetectionsShown ? this.sources.flatMap((source) => source.at(seconds)) : [];
    const selected = this.visible.find(({ feature, step }) => feature.title === this.chosen?.title && step === this.chosen.step);
    const identify = (detection) => detection && `${detection.feature.id}:${detection.step}`;
    const hasSelectionChanged = identify(selected) !== identify(this.selected);
    const key = String(this.visible.map(identify));
    if (key === this.drawnKey && !hasSelectionChanged) return;
    [this.drawnKey, this.selected] = [key, selected];
    const others = this.visible.filter((detection) => detection !== selected);
    this.element.replaceChildren(...presentChildren([others, selected]).map((detection) => this.draw(detection)));
    if (hasSelectionChanged) this.onchange();
  }

  draw(detection) {
    const { text, box, points } = detection;
    const area = box ?? (points.length > 0 && boundingBox(points));
    return svg("g", { class: detection === this.selected ? "chosen" : "" },
      box && svg("rect", { x: share(box.x), y: share(box.y), width: share(box.width), height: share(box.height) }),
      points.map(([x, y]) => svg("circle", { cx: share(x), cy: share(y), r: KEYPOINT_RADIUS })),
      Boolean(text && area) && drawLabel(text, area));
  }

  /** The smallest searchable box under the pointer, since a large box may enclose others. */
  boxAt(event) {
    const frame = this.element.getBoundingClientRect();
    const [x, y] = [(event.clientX - frame.left) / frame.width, (event.clientY - frame.top) / frame.height];
    const contains = (box) => box && box.x <= x && x <= box.x + box.width && box.y <= y && y <= box.y + box.height;
    const candidates = this.visible.filter(({ feature, box }) => feature.is_searchable && !exported && contains(box));
    return candidates.sort((a, b) => a.box.width * a.box.height - b.box.width * b.box.height)[0];
  }

  click(event) {
    const detection = this.boxAt(event);
    if (!detection) return;
    event.preventDefault(); // the player would start playing
    this.player.pause();
    this.onclick();
    this.choose({ title: detection.feature.title, step: detection.step });
  }

  choose(chosen) {
    this.chosen = chosen;
    this.show(this.seconds);
  }
}
