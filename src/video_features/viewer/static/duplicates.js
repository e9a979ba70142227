"use strict";

/** Sample pairs of duplicates at several thresholds. */
class DuplicatesPage {
  title = "Duplicates · video_features";
  content = h("div");
  element = h("div", { class: "duplicates" }, h("h1", {}, "Duplicates"), this.content);

  async load() {
    await inRun(() => run.is_whole && run.searchable.length, "This run has no features with a vector for each row.");
    await this.update();
  }

  /** Follow the chosen feature. The pairs stay while a run grows, until the page is loaded again. */
  async update() {
    const feature = byId("space").value;
    if (!run.is_whole || feature === this.feature) return;
    this.feature = feature;
    this.content.replaceChildren(h("p", { class: "empty", role: "status" }, "Comparing the videos…"));
    let found = await ask(`api/features/${feature}/duplicates?anew`); // waits a little
    while (!found.samples && feature === this.feature) found = await ask(`api/features/${feature}/duplicates`);
    if (feature !== this.feature) return;
    this.content.replaceChildren(
      h("p", {}, "These are the least similar pairs of each threshold. Take the lowest threshold whose pairs are still copies, and run its command."),
      ...found.warnings.map((text) => h("p", { class: "failure" }, text)),
      ...found.samples.map(({ threshold, duplicates, pairs }) => h("section", {},
        h("h2", {}, `Threshold ${threshold}: ${counted(duplicates, "duplicate")} among ${counted(found.videos, "video")}`),
        h("p", { class: "faint" }, pairs.length ? h("code", {}, `${found.command} --threshold ${threshold}`) : "It adds no pair."),
        h("ul", {}, pairs.map((pair) => new PlayingPair(pair).element)))));
  }
}

/** Two videos side by side, which repeat their matching parts together while they can be seen. */
class PlayingPair {
  constructor(pair) {
    this.sides = [this.side(pair.video, pair.start, pair.end, "Duplicate"), this.side(pair.twin, pair.twin_start, pair.twin_end, "Kept")];
    this.element = h("li", {}, h("b", {}, `Similarity ${pair.similarity.toFixed(3)}`), this.sides.map((side) => side.element));
    new IntersectionObserver((entries) => this.show(entries.at(-1).isIntersecting)).observe(this.element);
  }

  side(id, start, end, role) {
    const { name } = videoById.get(id);
    const player = h("video", { controls: true, playsinline: true, preload: "metadata", "aria-label": name, ontimeupdate: () => this.repeat() });
    player.muted = true;
    const caption = h("figcaption", { class: "faint" }, `${role}: `, h("a", { href: addressOf(name, start) }, name), h("br"), `${clock(start)}–${clock(end)}`);
    return { id, start, end, player, element: h("figure", {}, player, caption) };
  }

  async show(isSeen) {
    this.isSeen = isSeen;
    if (isSeen) await Promise.all(this.sides.map((side) => this.prepare(side).catch((error) => side.player.replaceWith(h("p", { class: "empty" }, error.message)))));
    for (const { id, start, player } of this.sides) {
      if (this.isSeen && player.isConnected) player.src = `media/${id}#t=${start}`;
      else player.removeAttribute("src"); // a browser has few connections
      player.autoplay = !matchMedia("(prefers-reduced-motion: reduce)").matches;
      player.load();
    }
  }

  /** Wait until there is something to play. Throws an Error if there never will be. */
  async prepare({ id }) {
    let found = await ask(`api/videos/${id}`);
    const needsPreview = found.playing === "preview";
    while (needsPreview && this.isSeen && !found.is_ready && !found.problem) {
      await sleep(300);
      found = await ask(`api/videos/${id}/preview`);
    }
    if (found.problem) throw new Error(found.problem);
  }

  /** The part that ends first waits for the other. */
  repeat() {
    const sides = this.sides.filter(({ player }) => player.readyState);
    const over = sides.filter(({ player, end }) => player.ended || player.currentTime >= end);
    for (const { player, start } of over) {
      if (over.length < sides.length) player.pause();
      else {
        player.currentTime = start;
        player.play().catch(() => {}); // it has left the view
      }
    }
  }
}
