"use strict";

// `by` is the sort key (descending), `group` keeps videos together at the place of their first, `needs` filters the videos,
// and `near` is `VideoNeighbors` of overview.py.
const ORDERS = {
  Name: { by: () => 0 },
  Longest: { by: (video) => video.seconds },
  Shortest: { by: (video) => -video.seconds || -Number.MAX_VALUE },
  Outliers: {
    about: "Sorted by cosine distance to the five nearest neighbors, largest first.",
    needs: ({ near }) => near, by: ({ near }) => near.oddness, note: ({ near }) => `distance ${near.oddness.toFixed(3)}`,
  },
  "Near duplicates": {
    about: "Sorted by cosine similarity to the nearest neighbor, using mean embeddings. Copies are listed together.",
    needs: ({ near }) => near, by: ({ near, id }) => near.similarity.toFixed(5) - 1e-12 * Math.min(id, near.nearest), group: ({ near }) => near.group,
    note: ({ near }) => `similarity ${near.similarity.toFixed(3)} to ${videoById.get(near.nearest)?.name}`,
  },
  Mislabeled: {
    about: "Treats folders as labels: videos that are closer to another folder than to their own, largest margin first.",
    needs: ({ near }) => near?.folder, by: ({ near }) => near.misplaced,
    note: ({ near, folder }) => `in ${folder}, but closer to ${near.folder} (margin ${near.misplaced.toFixed(3)})`,
  },
};
const STATES = {
  All: () => true,
  Finished: (video) => !hasFailed(video) && !isUnfinished(video),
  Unfinished: isUnfinished,
  Failed: hasFailed,
  Missing: (video) => video.is_missing,
  "Without audio": (video) => video.isSilent,
};
const DEFAULT_FILTERS = { name: "", status: "All", from: "", to: "", order: "Name" }; // by their names in the URL

/** A grid of the videos of the run, filtered and sorted. */
class VideoList {
  overview = { neighbours: {}, labels: {} };

  /** `onchange` is called with the listed videos, and `onfilter` after the user has changed a filter. `tables` is the LabelPanel. */
  constructor(tables, onchange, onfilter) {
    Object.assign(this, { tables, onchange });
    const oninput = () => {
      this.fill();
      onfilter();
    };
    this.text = h("input", { type: "search", placeholder: "Filter by name, folder or label", "aria-label": "Filter by name, folder or label", oninput });
    this.state = h("select", { "aria-label": "Status", oninput: onfilter, onchange: () => this.update() }, Object.keys(STATES).map((name) => h("option", {}, name)));
    this.lengths = ["from", "to"].map((word) => h("input", { type: "number", min: 0, step: "any", placeholder: word, "aria-label": `Duration ${word}, in seconds`, oninput }));
    this.orders = Object.keys(ORDERS).map((name) => h("input", { type: "radio", name: "order", value: name, checked: name === DEFAULT_FILTERS.order, oninput }));
    const orders = this.orders.map((radio) => h("label", {}, radio, radio.value));
    this.heading = h("h2");
    this.about = h("p", { class: "faint" });
    this.items = new LazyList(h("ul", { class: exported ? "videos filmstrips" : "videos" }), (video) => videoItem(video, tables), toCardKey);
    this.element = h("section", { class: "listing" },
      h("div", { class: "heading" }, this.heading, tables.clear, !exported && h("button", { type: "button", onclick: oncePerDoubleClick(() => this.exportList()) }, "Export list")),
      h("div", { class: "tools", hidden: Boolean(exported) }, this.text, this.state, h("span", { class: "tools" }, h("small", {}, "Duration (s)"), this.lengths), h("span", { class: "tools", role: "radiogroup", "aria-label": "Sort by" }, h("small", {}, "Sort by"), orders)),
      this.about, this.items.list, this.items.end);
  }

  get orderName() {
    return this.orders.find((radio) => radio.checked).value;
  }

  /** The filters that differ from their defaults, as parameters of the URL. */
  getFilters() {
    const [from, to] = this.lengths.map((input) => input.value);
    const filters = { name: this.text.value, status: this.state.value, from, to, order: this.orderName };
    return Object.fromEntries(Object.entries(filters).filter(([name, value]) => value !== DEFAULT_FILTERS[name]));
  }

  setFilters(params) {
    const { name, status, from, to, order } = { ...DEFAULT_FILTERS, ...Object.fromEntries(params) };
    this.text.value = name;
    this.state.value = Object.hasOwn(STATES, status) ? status : DEFAULT_FILTERS.status;
    [this.lengths[0].value, this.lengths[1].value] = [from, to];
    (this.orders.find((radio) => radio.value === order) ?? this.orders[0]).checked = true;
  }

  exportList() {
    if (this.isPartial) return showMessage("The list is not complete yet, because the videos are still being checked. Try again in a moment.", true);
    if (!this.listed.length) return showMessage("No videos match, so there is no list to export.", true);
    download("txt", this.listed.map((video) => ({ video: video.id, start: 0, end: video.seconds })));
  }

  describeEnd() {
    if (this.isPartial) return "Checking the videos…";
    if (!run.videos.length) return "No features have been saved here yet. Videos appear as soon as a run starts.";
    return this.listed.length ? "" : "No videos match.";
  }

  /** See `_overview_payload` in payloads.py. */
  update(overview = this.overview) {
    this.overview = overview;
    if (this.state.value === "Without audio" && !this.silentRequest) {
      this.silentRequest = fetchJson("api/silent").then((ids) => (this.silent = new Set(ids)), showError).then(() => {
        this.silentRequest = null;
        this.fill();
      });
    }
    this.fill();
  }

  fill() {
    if (!run) return; // the URL's filter is set before the videos arrive
    const order = ORDERS[this.orderName];
    const { neighbours: neighbors, labels, classes = [] } = this.overview;
    const classNames = new Map(classes.map(({ label, name }) => [label, name]));
    const [shortest, longest] = this.lengths.map((input) => input.valueAsNumber);
    const limitsDuration = !Number.isNaN(shortest) || !Number.isNaN(longest);
    const roundLike = (seconds, limit) => (Number.isInteger(limit) ? Number(seconds.toFixed(countDurationDigits(seconds))) : seconds); // as on the cards
    const fitsDuration = ({ seconds }) => !limitsDuration || (seconds > 0 && !(roundLike(seconds, shortest) < shortest || roundLike(seconds, longest) > longest));
    const [text, hasState] = [foldText(this.text.value.trim()), STATES[this.state.value]];
    const hasFolders = run.videos.some((video) => video.folder !== run.videos[0].folder);
    const hasSameFeatures = run.videos.every((video) => String(video.titles) === String(run.videos[0].titles));
    const hasText = (video) => foldText([video.path, `${video.folder}/${video.name}`, video.label, ...this.tables.getPairs(video).flat()].join("\n")).includes(text);
    this.listed = run.videos
      .map((video) => ({ ...video, titles: hasSameFeatures ? [] : video.titles, folder: hasFolders ? video.folder : "", near: neighbors[video.id], label: labels[video.id] ?? "", isSilent: this.silent?.has(video.id) }))
      .filter((video) => hasState(video) && this.tables.isChosen(video) && (!text || hasText(video)))
      .filter((video) => fitsDuration(video) && (!order.needs || order.needs(video)))
      .sort((a, b) => order.by(b) - order.by(a));
    if (order.group) this.listed = [...Map.groupBy(this.listed, order.group).values()].flat();
    this.items.show(this.listed.map((video) => ({ ...video, note: order.note?.(video), className: classNames.get(video.label), pairs: this.tables.getPairs(video) })));
    shownLists.set(listKey({ list: "videos" }), this.listed);
    const needsTables = this.tables.chosen && this.tables.tables.length < run.tables?.length;
    const needsIndex = order.needs && run.searchable.length > 0 && this.overview.indexed !== 1;
    const needsDurations = limitsDuration && run.videos.some((video) => video.titles.length > 0 && !video.has_duration);
    if (needsDurations) fetchJson("api/durations").catch(showError); // they arrive with the run; until then, the saved seconds count
    this.isPartial = Boolean(!run.is_whole || this.silentRequest || needsTables || needsIndex || needsDurations);
    this.items.end.textContent = this.describeEnd();
    this.heading.textContent = this.listed.length === run.videos.length ? "Videos" : `${this.listed.length.toLocaleString("en")} of ${pluralize(run.videos.length, "video")}`;
    this.about.textContent = order.about ?? "";
    this.onchange(this.listed);
  }
}

/** A card is rebuilt when this key changes, which interrupts scrubbing. So it leaves out what a card does not show. */
const toCardKey = ({ near, has_duration, ...video }) => JSON.stringify(video);

const foldText = (text) => text.normalize().toLowerCase().replaceAll("\\", "/");

function videoItem(video, tables) {
  const folder = video.path?.slice(0, video.path.lastIndexOf("/") + 1);
  const facts = [video.is_missing && "missing", folder, video.className && `mostly “${video.className}”`, ...video.titles];
  return h("li", {}, h("a", { href: exported ? videoUrl(video.name) : withOrigin(videoUrl(video.name), { list: "videos" }) },
    exported ? thumbnail(video, fileUrl(`strips/${video.id}.jpg`)) : new Scrubber(video).element,
    h("span", {},
      h("span", { class: "name" }, video.name, h("small", {}, video.seconds ? formatDuration(video.seconds) : "")),
      video.note && h("span", { class: "note" }, video.note),
      tables.createTags(video.pairs),
      h("span", { class: "tags" }, facts.filter(Boolean).map((fact) => h("span", {}, fact))), unfinished(video, "small"))));
}
