"use strict";

const MAX_CARD_LABELS = 4;
const LABEL_COLUMNS = ["true_label", "label"]; // a `pair` has a row's labels in this order; a blank label is ""
const EXPANDED_CHIPS = 1000; // rendered at once, so that the browser can find any class of a dataset; scrolling adds more

const isMistake = ([truth, label]) => truth !== "" && label !== "" && truth !== label;
const mistakesUrl = (params) => `#/mistakes?${new URLSearchParams(params)}`;
const filterParams = (choice) => (choice ? { table: choice.table, [choice.column]: choice.label } : {});
const filterUrl = (choice) => `#/?${new URLSearchParams(filterParams(choice))}`;

/** The inverse of `filterUrl`, given the URL's parameters. */
function parseFilter(params) {
  const column = LABEL_COLUMNS.find((name) => params.has(name));
  return column ? { table: Number(params.get("table")) || 0, column, label: params.get(column) } : null;
}

/** A list of small items. style.css limits it to a few whole rows, and a button shows the rest. */
function chipList(name, items, render) {
  const chips = new LazyList(h("ul"), (item) => h("li", {}, render(item)));
  const toggle = h("button", { type: "button", class: "toggle", hidden: true, onclick: () => expand(!isExpanded) });
  let isExpanded;

  function expand(isWanted) {
    isExpanded = isWanted;
    toggle.setAttribute("aria-expanded", isExpanded);
    toggle.textContent = isExpanded ? "Show fewer" : `Show all ${items.length.toLocaleString("en")}`;
    chips.end.hidden = !isExpanded;
    chips.count = isExpanded ? EXPANDED_CHIPS : PAGE_SIZE;
    chips.show(items);
  }

  /** Keep the keyboard's focus out of the rows that are cut off. */
  function hideOverflow() {
    const rendered = [...chips.list.children];
    const fitting = rendered.filter((chip) => chip.offsetTop < chips.list.clientHeight).length;
    rendered.forEach((chip, index) => chip.classList.toggle("clipped", index >= fitting));
    toggle.hidden = !isExpanded && fitting === items.length;
  }

  expand(false);
  new ResizeObserver(() => chips.list.isConnected && requestAnimationFrame(hideOverflow)).observe(chips.list);
  return h("div", { class: "chips", role: "group", "aria-label": name }, toggle, h("div", {}, chips.list, chips.end));
}

/** The tables of `--segments` on the start page. See `LabelTable.summarize` in label_tables.py. */
class LabelPanel {
  tables = [];
  chosen = null; // the label that filters the grid, as {table, column, label}
  colorBy = ""; // the table and the column that color the map, as a query string
  element = h("div", { class: "tables", hidden: Boolean(exported) });
  clear = h("button", { type: "button", hidden: true, onclick: () => this.choose(null) });

  /** `onchange` is called when the grid is outdated, and `oncolor` when the map's colors are. `onchoose` follows the user's choice of a label. */
  constructor(onchange, oncolor, onchoose) {
    Object.assign(this, { onchange, onchoose });
    const chooseColors = () => {
      this.colorBy = this.coloring.value;
      oncolor();
    };
    this.coloring = h("select", { "aria-label": "Color by", hidden: true, onchange: chooseColors });
  }

  async load() {
    if (run.tables?.length === 0) return;
    if (!this.tables.length && !exported) this.element.replaceChildren(h("p", { class: "faint" }, `Loading ${run.tables.join(", ")}…`));
    const tables = await fetchJson("api/tables");
    if (JSON.stringify(tables) === JSON.stringify(this.tables)) return; // keeps the focus and the scroll positions
    this.tables = tables;
    const columns = tables.flatMap(({ title, columns }, table) => Object.entries(columns).map(([column, counts]) => ({ title, column, counts, value: `?table=${table}&column=${column}` })));
    this.colors = new Map(columns.flatMap(({ counts }) => counts.map(({ label, rank }) => [label, labelColor(rank)])));
    const options = columns.map(({ title, column, value }) => h("option", { value, selected: value === this.colorBy }, `Color by ${column} of ${title}`));
    this.coloring.replaceChildren(h("option", { value: "" }, "Color by embedding"), ...options);
    this.coloring.hidden = !options.length;
    this.confusions = tables.map(() => h("div", { class: "confusions" }));
    this.element.replaceChildren(...tables.map((summary, table) => this.createSection(summary, table)));
    this.update();
  }

  createSection({ title, rows, videos, columns, confusions, problem, hint }, table) {
    const mistakes = pluralize(sum(confusions.map(({ count }) => count)), "mistake");
    const isEvaluation = LABEL_COLUMNS.every((column) => column in columns);
    const names = { true_label: "True labels", label: isEvaluation ? "Predicted" : "Labels" };
    return h("section", {},
      h("div", { class: "heading" }, h("h2", {}, title), h("small", {}, `${pluralize(rows, "row")} in ${pluralize(Object.keys(videos).length, "video")}`), isEvaluation && h("a", { href: mistakesUrl({ table }) }, mistakes)),
      problem !== "" && h("p", { class: "failure" }, problem),
      hint !== "" && h("p", { class: "faint" }, hint),
      confusions.length > 0 && [h("h3", {}, "True → predicted"), this.confusions[table]],
      Object.entries(columns).map(([column, counts]) => [h("h3", {}, names[column]), chipList(names[column], counts, ({ label, count }) => this.createFilter({ table, column, label }, count))]));
  }

  createFilter(choice, count) {
    const isPressed = () => filterUrl(choice) === filterUrl(this.chosen);
    const onclick = () => this.choose(isPressed() ? null : choice);
    return h("button", { type: "button", value: filterUrl(choice), "aria-pressed": String(isPressed()), onclick }, this.createLabel(choice.label), " ", h("b", {}, count.toLocaleString("en")));
  }

  choose(choice) {
    this.setFilter(choice);
    this.onchoose();
  }

  setColorBy(colorBy) {
    this.colorBy = this.coloring.value = colorBy;
    if (this.coloring.selectedIndex < 0) this.coloring.value = ""; // not loaded yet, or of another run
  }

  setFilter(chosen) {
    if (filterUrl(chosen) === filterUrl(this.chosen)) return; // keeps the focus and the expanded lists
    this.chosen = chosen;
    for (const button of this.element.querySelectorAll("[aria-pressed]")) button.setAttribute("aria-pressed", button.value === filterUrl(chosen));
    this.update();
  }

  /** Narrow the grid and the confusions to the chosen label. */
  update() {
    const { chosen } = this;
    this.clear.hidden = !chosen;
    this.clear.textContent = chosen ? `Clear the filter “${chosen.label}”` : "";
    this.tables.forEach(({ confusions }, table) => {
      const listed = chosen?.table === table ? confusions.filter((confusion) => confusion[chosen.column] === chosen.label) : confusions;
      const link = ({ count, ...labels }) => h("a", { href: mistakesUrl({ table, ...labels }) }, this.createPair([labels.true_label, labels.label]), `: ${count.toLocaleString("en")}`);
      this.confusions[table].replaceChildren(listed.length ? chipList("Confusions", listed, link) : h("small", {}, "No mistakes with this label."));
    });
    this.onchange();
  }

  isChosen(video) {
    if (!this.chosen) return true;
    const { table, column, label } = this.chosen;
    return this.tables[table]?.videos[video.id]?.some((pair) => pair[LABEL_COLUMNS.indexOf(column)] === label);
  }

  getPairs = (video) => this.tables.flatMap((table) => table.videos[video.id] ?? []);
  getColor = (label) => this.colors.get(label) ?? UNLABELED_COLOR;

  createLabel(label) {
    const swatch = h("i");
    swatch.style.background = this.getColor(label);
    return h("span", { class: "label", title: label }, swatch, label || "no label");
  }

  createPair([truth, label]) {
    return isMistake([truth, label]) ? h("span", { class: "mistake" }, this.createLabel(truth), " → ", this.createLabel(label)) : this.createLabel(label || truth);
  }

  /** The distinct labels of a video's card, with its mistakes first. */
  createTags(pairs) {
    const byText = new Map(pairs.map(([truth, label]) => [isMistake([truth, label]) ? `${truth} → ${label}` : label || truth, [truth, label]]));
    byText.delete("");
    const listed = [...byText.values()].sort((a, b) => isMistake(b) - isMistake(a));
    const more = listed.length > MAX_CARD_LABELS && h("small", {}, `and ${listed.length - MAX_CARD_LABELS} more`);
    return listed.length > 0 && h("span", { class: "card-labels" }, listed.slice(0, MAX_CARD_LABELS).map((pair) => this.createPair(pair)), more);
  }
}

/** The scenes for the parameters of a `mistakesUrl`. See `list_scenes` in label_tables.py. */
async function fetchScenes(params) {
  await waitForRun(() => run.is_whole);
  const table = Number(params.get("table")) || 0;
  return { table, ...(await fetchJson(`api/tables/${table}/scenes?${params}`)) };
}

const describeScene = ({ pair, rows }) => `${pair.join(" → ")}, ${pluralize(rows.length, "row")}`;

/** The mistakes of a `table`, with a card per scene: all of them, or those with one `true_label` and `label`. */
class MistakesPage {
  title = "video_features";
  element = h("div");

  constructor(params) {
    this.params = params;
    if (!params.has("table")) params.set("table", 0); // a video's URL identifies this list by its parameters
  }

  async load() {
    const isFiltered = LABEL_COLUMNS.some((column) => this.params.has(column));
    const name = isFiltered ? LABEL_COLUMNS.map((column) => this.params.get(column) ?? "any label").join(" → ") : "Mistakes";
    setTitle(this, name);
    const heading = h("h1", {}, name);
    this.element.append(h("a", { class: "faint", href: "#/" }, "← All videos"), heading);
    const { table, spans, sorted_by: sortedBy } = await fetchScenes(this.params);
    this.revision = run.revision;
    heading.append(`: ${pluralize(sum(spans.map(({ rows }) => rows.length)), "row")} in ${pluralize(spans.length, "scene")}`);
    const chooser = new SpanChooser(`mistakes ${this.params}`, "mistakes", ({ rows }) => ({ table, rows }));
    chooser.setSpans(spans);
    const order = sortedBy ? `, highest ${sortedBy} first` : "";
    const status = h("p", { class: "faint", role: "status" }, `True label → predicted label in ${run.tables[table]}${order}.`, spans.length > 0 && [" Press ", h("kbd", {}, "N"), " to start."]);
    this.element.append(h("div", { class: "heading" }, status, chooser.element), ...spanList(chooser, { mistakes: String(this.params) }));
  }
}
