"use strict";

// A browser opens six connections per server, and decoding a frame is slow. Thumbnails are therefore loaded two at a
// time, and only while visible, so that the player and the lanes never queue behind them.
const MAX_CONCURRENT_LOADS = 2;
const waitingImages = new Set();
const sourceFinders = new WeakMap(); // see `queuedImage`
let activeLoads = 0;

const imageObserver = new IntersectionObserver((entries) => {
  for (const { target, isIntersecting } of entries) waitingImages[isIntersecting ? "add" : "delete"](target);
  loadImages();
}, { rootMargin: "200px" });

function loadImages() {
  for (const image of waitingImages) {
    if (activeLoads === MAX_CONCURRENT_LOADS) return;
    waitingImages.delete(image);
    if (!image.isConnected) continue;
    imageObserver.unobserve(image);
    activeLoads++;
    loadImage(image).finally(() => {
      activeLoads--;
      loadImages();
    });
  }
}

async function loadImage(image) {
  const src = await sourceFinders.get(image)(image);
  if (src) await new Promise((resolve) => Object.assign(image, { onload: resolve, onerror: resolve, src }));
}

/** An image that is loaded through the queue. When its turn comes, `findSource` returns its URL, or nothing to skip it. */
function queuedImage(findSource, onerror) {
  const image = h("img", { alt: "", draggable: "false", onerror });
  sourceFinders.set(image, findSource);
  imageObserver.observe(image);
  return image;
}

/** A thumbnail of a video, or a placeholder with the reason why there is none. */
function thumbnail(video, src) {
  const placeholder = (text) => h("span", { class: "no-thumbnail" }, text);
  if (video?.has_pictures === false) return placeholder(video.is_audio ? "File not found" : "Video not found");
  if (video?.is_audio) return placeholder("Audio");
  const unreadable = () => placeholder("No thumbnail");
  const findSource = async (image) => {
    const isAudio = video?.is_audio === null && (await fetchJson(`api/videos/${video.id}/is-audio`).catch(() => false)); // the suffix is ambiguous
    if (!isAudio) return src;
    image.replaceWith(placeholder("Audio"));
  };
  return src ? queuedImage(findSource, (event) => event.target.replaceWith(unreadable())) : unreadable();
}

const frameUrl = (id, seconds) => `frames/${id}.jpg?seconds=${seconds}&version=${videoById.get(id)?.version}`;

/** The thumbnail of a video's frame at a time. */
const frameThumbnail = (id, seconds) => thumbnail(videoById.get(id), frameUrl(id, seconds));

/** The thumbnail of a hit's best frame, in which its box is outlined. */
function hitThumbnail({ video, best, box }) {
  return box ? thumbnail(videoById.get(video), `boxes/${box.feature}/${box.step}.jpg?seconds=${best}`) : frameThumbnail(video, best);
}

const SCRUB_POSITIONS = 15; // few, so that the server has them cached; odd, so that the poster is one of them

/** The middle frame of a video. Moving the pointer across it shows the frames from the start to the end. */
class Scrubber {
  frame = h("img", { class: "scrubbed", alt: "", draggable: "false" });
  clock = h("time");
  bar = h("i");
  overlay = h("span", { class: "overlay", "aria-hidden": "true", hidden: true }, this.frame, this.clock, this.bar);
  wanted = null; // the position under the pointer
  displayed = null;

  constructor(video) {
    this.video = video;
    this.poster = frameThumbnail(video.id, this.secondsAt(Math.floor(SCRUB_POSITIONS / 2)));
    this.element = h("span", { class: "scrubber", onpointermove: (event) => this.move(event), onpointerleave: () => this.leave() }, this.poster, this.overlay);
  }

  secondsAt(position) {
    return Number((((position + 0.5) / SCRUB_POSITIONS) * this.video.seconds).toFixed(3));
  }

  move(event) {
    if (!this.poster.naturalWidth || !this.video.seconds) return; // not loaded yet, or without frames or a known length
    const { left, width } = this.element.getBoundingClientRect();
    this.wanted = clamp(Math.floor(((event.clientX - left) / width) * SCRUB_POSITIONS), 0, SCRUB_POSITIONS - 1);
    if (!this.isLoading) this.follow();
  }

  leave() {
    this.wanted = this.displayed = null;
    this.overlay.hidden = true;
  }

  /** Load one frame at a time, and skip the positions that the pointer has passed meanwhile. */
  async follow() {
    this.isLoading = true;
    while (this.wanted !== null && this.wanted !== this.displayed) {
      const position = this.wanted;
      this.frame.src = frameUrl(this.video.id, this.secondsAt(position));
      const isReadable = await this.frame.decode().then(() => true, () => false);
      if (this.wanted === null) break;
      this.displayed = position;
      this.overlay.hidden = !isReadable;
      this.clock.textContent = formatTime(this.secondsAt(position));
      this.bar.style.width = percent((position + 0.5) / SCRUB_POSITIONS);
    }
    this.isLoading = false;
  }
}
