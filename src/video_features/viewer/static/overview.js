"use strict";

// There is no room beside the grid, and no end below it: the panels fold away above it. The width is that of style.css.
const narrowScreen = matchMedia("(max-width: 900px)");

/** The start page: a grid of videos, with the embedding map and the classes beside it. */
class OverviewPage {
  title = "video_features";
  element = h("div", { class: "overview" });
  summary = h("p", { class: "faint" });
  problem = h("p", { class: "failure" });
  duplicates = h("a", { href: "#/duplicates" }, "Duplicates");
  region = h("section", { class: "region", "aria-label": "Segments selected in the PCA plot", hidden: true });
  tables = new LabelPanel(() => this.list.fill(), () => this.update().catch(showError), () => this.saveUrl("pushState"));
  map = new EmbeddingMap(this.tables, (corners) => this.select(corners).catch(showError));
  list = new VideoList(this.tables, (videos) => this.showListed(videos), () => this.saveUrl("replaceState"));
  classes = new LazyList(h("tbody"), classRow, (total) => JSON.stringify([total, videoById.get(total.best.video)?.version]));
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
      h("div", { class: "columns" }, this.panels, h("div", { class: "samples" }, this.problem, this.tables.element, this.region, this.list.element)));
    this.update().catch(showError);
  }

  /** Apply the parameters of a URL that `saveUrl` wrote. */
  setFilters(params) {
    this.list.setFilters(params);
    this.tables.setFilter(parseFilter(params));
    this.tables.setColorBy(params.get("color") ?? "");
    storeList("start page", [location.hash || "#/"]);
  }

  /** Put the filters into the URL with a method of `history`. Unlike setting the hash, that does not load the page's data again. */
  saveUrl(method) {
    const color = this.tables.colorBy ? { color: this.tables.colorBy } : {};
    const params = new URLSearchParams({ ...spaceParams(), ...filterParams(this.tables.chosen), ...this.list.getFilters(), ...color }).toString();
    history[method](null, "", params ? `#/?${params}` : "#/");
    storeList("start page", [location.hash]);
  }

  showListed(videos) {
    this.map.highlight(videos);
    this.showRegion();
  }

  async update() {
    const request = (this.request = {});
    if (isDisplayed(this)) this.saveUrl("replaceState");
    this.summary.textContent = summary();
    Object.assign(this.problem, { textContent: run.problem ?? "", hidden: !run.problem });
    this.duplicates.hidden = !run.searchable.length;
    this.list.update();
    this.panels.hidden = !run.searchable.length;
    if (this.panels.hidden) this.clearRegion("The folder has no embeddings now");
    await this.tables.load().catch(showError); // before indexing for the map keeps the server busy
    while (run.is_whole && run.searchable.length && page === this) {
      const feature = byId("space").value;
      const found = await fetchJson(`api/features/${feature}/overview${this.tables.coloring.value}`); // long poll
      if (request !== this.request) return;
      if (found.points) return this.show(feature, found);
      this.map.showStatus(found.indexed < 1 ? `Indexing: ${percent(found.indexed)}` : "No features could be read. Open a video to see why.", found.indexed < 1);
      if (found.indexed === 1) return this.list.update({ neighbours: {}, labels: {}, ...found });
    }
  }

  show(feature, found) {
    const title = chosenSpace(); // unlike the id, it stays the same when a run adds videos
    if (title !== this.spaceTitle || found.fitted !== this.fitted) this.clearRegion("The map has a new projection");
    Object.assign(this, { feature, spaceTitle: title, fitted: found.fitted });
    this.map.show(found, title);
    this.list.update(found);
    this.loadRegion().catch(showError);
    this.classPanel.hidden = !found.classes.length;
    this.panels.firstChild.textContent = found.classes.length ? "Embedding map and classes" : "Embedding map";
    suggestClass(found.classes[0]?.name);
    const seconds = sum(found.classes.map((total) => total.seconds));
    this.classes.show(found.classes.map((total) => ({ ...total, share: total.seconds / seconds })));
  }

  clearRegion(cause) {
    if (!this.corners) return;
    this.map.choose(null);
    showMessage(`${cause}, so the selected region was cleared.`);
  }

  /** List the segments between two corners of the map; null hides the list. */
  async select(corners) {
    this.corners = corners;
    this.regionSpans = this.shownRegion = null;
    this.region.hidden = !corners;
    if (!corners) return this.region.replaceChildren(); // or N would open a hidden segment
    await this.loadRegion();
    this.region.scrollIntoView({ block: "nearest" }); // the map stays in view while the grid scrolls
  }

  async loadRegion() {
    const { corners } = this;
    if (!corners) return;
    const spans = await fetchJson(`api/features/${this.feature}/region?corners=${corners}`);
    if (corners !== this.corners) return;
    this.regionSpans = spans;
    this.showRegion();
  }

  /** List the region's segments in the videos that pass the filters. */
  showRegion() {
    if (!this.regionSpans) return;
    const spans = this.regionSpans.filter((span) => this.map.highlighted.has(span.video));
    const shown = JSON.stringify(spans);
    if (shown === this.shownRegion) return; // keeps the focus and the scroll position
    this.shownRegion = shown;
    const title = `${pluralize(spans.length, "segment")} of ${pluralize(new Set(spans.map((span) => span.video)).size, "video")} selected`;
    const clear = h("button", { type: "button", onclick: () => this.map.choose(null) }, "Clear");
    const chooser = new SpanChooser(`region ${this.spaceTitle} ${this.corners}`, "parts");
    chooser.setSpans(spans);
    this.region.replaceChildren(h("div", { class: "heading" }, h("h2", {}, title), h("div", { class: "tools" }, spans.length > 0 && chooser.element, clear)),
      h("div", { class: "scrolled" }, spanList(chooser, { list: "region" })));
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
  const counts = [pluralize(run.videos.length, "video"), seconds && formatDuration(seconds), count(hasFailed, "with failures"), count(isUnfinished, "unfinished")].filter(Boolean).join(", ");
  return [counts, ...new Set(run.videos.flatMap((video) => video.titles))].join(" · ");
}

function classRow({ label, name, seconds, share, videos, best }) {
  return h("tr", {},
    h("td", {}, h("a", { href: `${searchUrl()}&class=${encodeURIComponent(label)}`, title: label }, name)),
    h("td", {}, formatDuration(seconds), " ", h("small", {}, `(${percent(share)})`)),
    h("td", {}, videos.toLocaleString("en")),
    h("td", {}, h("a", { href: hitUrl(best), title: `${best.name} ${formatTime(best.start)}` }, videoById.get(best.video)?.has_pictures && frameThumbnail(best.video, best.best), percent(best.score))));
}
