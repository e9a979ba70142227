"use strict";

// There is no room beside the grid, and no end below it: the panels fold away above it. The width is that of style.css.
const narrowScreen = matchMedia("(max-width: 900px)");

/** The start page: a grid of videos, with the embedding map and the classes beside it. */
class OverviewPage {
  title = "video_features";
  element = h("div", { class: "overview" });
  summary = h("p", { class: "faint" });
  duplicates = h("a", { href: "#/duplicates" }, "Duplicates");
  region = h("section", { class: "region", "aria-label": "Segments selected in the PCA plot", hidden: true });
  tables = new LabelPanel(() => this.list.fill(), () => this.update().catch(showError));
  map = new EmbeddingMap(this.tables, (corners) => this.select(corners).catch(showError));
  list = new VideoList(this.tables, (videos) => this.map.highlight(videos));
  classes = new LazyList(h("tbody"), classRow, (total) => `${total.label} ${total.seconds} ${total.share}`);
  table = h("div", { class: "scrolled" },
    h("table", {}, h("thead", {}, h("tr", {}, ["Class", "Duration", "Videos", "Top frame"].map((name) => h("th", {}, name)))), this.classes.list), this.classes.end);
  classPanel = h("section", { class: "classes", hidden: true }, h("h2", {}, "Predicted classes"), this.table);
  panels = h("details", { class: "panels", open: !narrowScreen.matches, ontoggle: () => this.draw() }, h("summary", {}, "Embedding map"), this.map.element, this.classPanel);

  async load() {
    await started;
    setTitle(this, run.folder);
    narrowScreen.addEventListener("change", () => (this.panels.open = !narrowScreen.matches));
    this.element.replaceChildren(
      h("div", { class: "title" }, h("h1", {}, run.folder), this.summary, this.duplicates),
      h("div", { class: "columns" }, this.panels, h("div", { class: "samples" }, this.tables.element, this.region, this.list.element)));
    this.update().catch(showError);
  }

  async update() {
    const request = (this.request = {});
    this.summary.textContent = summary();
    this.duplicates.hidden = !run.searchable.length;
    this.list.update();
    this.panels.hidden = !run.searchable.length;
    await this.tables.load().catch(showError); // before indexing for the map keeps the server busy
    while (run.is_whole && run.searchable.length && page === this) {
      const feature = byId("space").value;
      const found = await fetchJson(`api/features/${feature}/overview${this.tables.coloring.value}`); // long poll
      if (request !== this.request) return;
      if (found.points) return this.show(feature, found);
      this.map.showStatus(found.indexed < 1 ? `Indexing: ${percent(found.indexed)}` : "No features could be read. Open a video to see why.", found.indexed < 1);
      if (found.indexed === 1) return;
    }
  }

  show(feature, found) {
    if (feature !== this.feature || found.fitted !== this.fitted) this.map.choose(null); // the map has changed
    [this.feature, this.fitted] = [feature, found.fitted];
    this.map.show(found, byId("space").selectedOptions[0].text);
    this.list.update(found);
    this.classPanel.hidden = !found.classes.length;
    this.panels.firstChild.textContent = found.classes.length ? "Embedding map and classes" : "Embedding map";
    suggestClass(found.classes[0]?.label);
    const seconds = sum(found.classes.map((total) => total.seconds));
    this.classes.show(found.classes.map((total) => ({ ...total, share: total.seconds / seconds })));
  }

  /** List the segments between two corners of the map; null hides the list. */
  async select(corners) {
    this.corners = corners;
    this.region.hidden = !corners;
    if (!corners) return this.region.replaceChildren(); // or N would open a hidden segment
    const spans = await fetchJson(`api/features/${this.feature}/region?corners=${corners}`);
    if (corners !== this.corners) return;
    const title = `${pluralize(spans.length, "segment")} of ${pluralize(new Set(spans.map((span) => span.video)).size, "video")} selected`;
    const clear = h("button", { type: "button", onclick: () => this.map.choose(null) }, "Clear");
    const chooser = new SpanChooser(`region ${this.feature} ${corners}`, "parts");
    chooser.setSpans(spans);
    this.region.replaceChildren(h("div", { class: "heading" }, h("h2", {}, title), h("div", { class: "tools" }, spans.length > 0 && chooser.element, clear)),
      h("div", { class: "scrolled" }, spanList(chooser, { list: "region" })));
    this.region.scrollIntoView({ block: "nearest" }); // the map stays in view while the grid scrolls
  }

  draw() {
    this.map.draw();
  }

  onkey(event) {
    if (event.key === "Escape") this.map.choose(null);
  }
}

/** `17 videos, 31:40, 5 with failures, 2 unfinished · clip ViT-B/32` */
function summary() {
  if (!run.is_whole) return `The first ${pluralize(run.videos.length, "video")}; still scanning…`;
  const seconds = sum(run.videos.map((video) => video.seconds));
  const count = (predicate, what) => run.videos.some(predicate) && `${run.videos.filter(predicate).length} ${what}`;
  const counts = [pluralize(run.videos.length, "video"), seconds && formatTime(seconds, 0), count(hasFailed, "with failures"), count(isUnfinished, "unfinished")].filter(Boolean).join(", ");
  return [counts, ...new Set(run.videos.flatMap((video) => video.titles))].join(" · ");
}

function classRow({ label, seconds, share, videos, best }) {
  return h("tr", {},
    h("td", {}, h("a", { href: `${searchUrl()}&class=${encodeURIComponent(label)}`, title: label }, shortLabel(label))),
    h("td", {}, formatTime(seconds, seconds < 1 ? 1 : 0), " ", h("small", {}, `(${percent(share)})`)),
    h("td", {}, videos.toLocaleString("en")),
    h("td", {}, h("a", { href: hitUrl(best), title: `${best.name} ${formatTime(best.start)}` }, videoById.get(best.video)?.has_pictures && frameThumbnail(best.video, best.best), percent(best.score))));
}
