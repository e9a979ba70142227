"use strict";

/** Sample pairs of duplicates at several thresholds. */
class DuplicatesPage {
  title = "Duplicates · video_features";
  content = h("div");
  element = h("div", { class: "duplicates" }, h("h1", {}, "Duplicates"), this.content);
  revision = Infinity; // of the folder, to which the displayed pairs apply

  async load() {
    await waitForRun(() => run.is_whole);
    await this.update();
  }

  /** Show the selected feature. A search may take minutes, so a change of the run only marks the pairs as outdated. */
  async update() {
    if (!run?.is_whole) return;
    const [feature, title] = [byId("space").value, chosenSpace()]; // the id changes when a run adds videos
    if (isDisplayed(this)) history.replaceState(null, "", `#/duplicates?${new URLSearchParams(spaceParams())}`.replace(/\?$/, ""));
    if (title === this.spaceTitle) return;
    this.revision = Infinity;
    showOutdated();
    this.spaceTitle = title;
    this.content.replaceChildren(h("p", { class: "empty", role: "status" }, title ? "Searching for duplicates…" : "This run has no features with one embedding per time step."));
    if (!title) return;
    let found;
    try {
      found = await fetchJson(`api/features/${feature}/duplicates?anew`); // long poll
      while (!found.samples && title === this.spaceTitle) found = await fetchJson(`api/features/${feature}/duplicates`);
    } catch (error) {
      if (title !== this.spaceTitle) return;
      this.spaceTitle = null; // the next update searches again
      return this.content.replaceChildren(h("p", { class: "failure", role: "status" }, error.message), waysOut());
    }
    if (title !== this.spaceTitle) return;
    this.show(found);
    this.revision = found.revision;
    showOutdated();
  }

  /** Thresholds without pairs share a line, so that the pairs are on the first screen. */
  show({ samples, warnings, command, shots, outputs, videos }) {
    let compared = pluralize(videos, "video");
    if (shots) compared = `${pluralize(shots, "shot")} of ${compared}`;
    else if (outputs > videos) compared = `${pluralize(outputs, "time range")} of ${compared}`;
    const among = `among ${compared}`;
    const listThresholds = (some) => `${some.length === 1 ? "Threshold" : "Thresholds"} ${some.map((sample) => sample.threshold).join(", ")}`;
    const withPairs = samples.filter((sample) => sample.pairs.length);
    const withoutDuplicates = samples.filter((sample) => !sample.duplicates);
    const withoutNewPairs = samples.filter((sample) => sample.duplicates && !sample.pairs.length);
    this.content.replaceChildren(...presentChildren([
      withPairs.length > 0 && h("p", {}, "These are the least similar pairs at each threshold. Choose the lowest threshold whose pairs are still copies, and run its command."),
      warnings.map((text) => h("p", { class: "failure" }, text)),
      withoutDuplicates.length > 0 && h("h2", {}, `${listThresholds(withoutDuplicates)}: 0 duplicates ${among}`),
      withPairs.map(({ threshold, duplicates, pairs }) => h("section", {},
        h("h2", {}, `Threshold ${threshold}: ${pluralize(duplicates, "duplicate")} ${among}`),
        h("p", { class: "faint" }, h("code", {}, `${command} --threshold ${threshold}`)),
        h("ul", {}, pairs.map((pair) => new PlayingPair(pair).element)))),
      withoutNewPairs.length > 0 && h("p", { class: "empty" }, `${listThresholds(withoutNewPairs)}: No additional pairs.`),
    ]));
  }
}

/** Two videos side by side, which loop their matching segments in sync while they are visible. */
class PlayingPair {
  constructor(pair) {
    this.sides = [this.side(pair.video, pair.start, pair.end, "Duplicate"), this.side(pair.twin, pair.twin_start, pair.twin_end, "Original")];
    this.element = h("li", {}, h("b", {}, `Similarity ${pair.similarity.toFixed(3)}`), this.sides.map((side) => side.element));
    new IntersectionObserver((entries) => this.show(entries.at(-1).isIntersecting)).observe(this.element);
  }

  side(id, start, end, role) {
    const { name, is_audio: isAudio } = videoById.get(id);
    const player = h(isAudio ? "audio" : "video", { controls: true, playsinline: true, preload: "metadata", "aria-label": name, ontimeupdate: () => this.repeat() });
    player.muted = true;
    const caption = h("figcaption", { class: "faint" }, `${role}: `, h("a", { href: videoUrl(name, start) }, name), h("br"), formatRange(start, end));
    const side = { id, start, end, player, isPreview: false, url: null, element: h("figure", {}, player, caption) };
    onUnplayable(player, () => this.fallBackToPreview(side));
    return side;
  }

  /** Replace an original that this browser cannot play, and start both sides again. */
  fallBackToPreview(side) {
    if (side.isPreview) return;
    Object.assign(side, { isPreview: true, url: null });
    this.show(this.isVisible);
  }

  async show(isVisible) {
    this.isVisible = isVisible;
    if (isVisible) await Promise.all(this.sides.map((side) => this.prepare(side).catch((error) => side.player.replaceWith(h("p", { class: "empty" }, error.message)))));
    for (const { start, player, url } of this.sides) {
      if (this.isVisible && player.isConnected && url) player.src = `${url}#t=${start}`;
      else player.removeAttribute("src"); // free one of the browser's few connections
      player.autoplay = !matchMedia("(prefers-reduced-motion: reduce)").matches;
      player.load();
    }
  }

  /** Wait until the video is playable, and set the side's `url`. Throws an Error if it never will be playable. */
  async prepare(side) {
    const { id } = side;
    let found = await fetchJson(`api/videos/${id}`);
    const needsPreview = side.isPreview || found.playing === "preview";
    while (needsPreview && this.isVisible && !found.is_ready && !found.problem) {
      await sleep(300);
      found = await fetchJson(`api/videos/${id}/preview`);
    }
    if (found.problem) throw new Error(found.problem);
    if (!needsPreview) side.url = mediaUrl("media", id);
    else if (found.is_ready) side.url = mediaUrl("previews", id);
  }

  /** The segment that ends first waits for the other. */
  repeat() {
    const sides = this.sides.filter(({ player }) => player.readyState);
    const over = sides.filter(({ player, end }) => player.ended || player.currentTime >= end);
    for (const { player, start } of over) {
      if (over.length < sides.length) player.pause();
      else {
        player.currentTime = start;
        player.play().catch(() => {}); // scrolled out of view
      }
    }
  }
}
