"use strict";

const MAX_CARD_LABELS = 4;
const LABEL_COLUMNS = ["true_label", "label"]; // a `pair` has a row's labels in this order; a blank label is ""
const UNLABELED_COLOR = "#9a9a9a";

const compareLabels = new Intl.Collator("en", { numeric: true }).compare;
const isMistake = ([truth, label]) => truth !== "" && label !== "" && truth !== label;
const mistakesUrl = (params) => `#/mistakes?${new URLSearchParams(params)}`;

/** A list of small items that takes a few lines, and scrolls if there are more. */
function chipList(name, items, render) {
  const chips = new LazyList(h("ul"), (item) => h("li", {}, render(item)));
  chips.show(items);
  return h("div", { class: "chips", role: "group", "aria-label": name, tabindex: 0 }, chips.list, chips.end);
}

/** The tables of `--segments` on the start page. See `LabelTable.summarize` in label_tables.py. */
class LabelPanel {
  tables = [];
  chosen = null; // the label that filters the grid, as {table, column, label}
  element = h("div", { class: "tables", hidden: Boolean(exported) });
  clear = h("button", { type: "button", hidden: true, onclick: () => this.choose(null) });

  /** `onchange` is called when the grid is outdated, and `oncolor` when the map's colors are. */
  constructor(onchange, oncolor) {
    this.onchange = onchange;
    this.coloring = h("select", { "aria-label": "Color by", hidden: true, onchange: oncolor }); // its value is a query string
  }

  async load() {
    if (run.tables?.length === 0) return;
    if (!this.tables.length && !exported) this.element.replaceChildren(h("p", { class: "faint" }, `Loading ${run.tables.join(", ")}…`));
    const tables = await fetchJson("api/tables");
    if (JSON.stringify(tables) === JSON.stringify(this.tables)) return; // keeps the focus and the scroll positions
    this.tables = tables;
    const columns = tables.flatMap(({ title, columns }, table) => Object.entries(columns).map(([column, counts]) => ({ title, column, counts, value: `?table=${table}&column=${column}` })));
    this.colors = new Map(columns.flatMap(({ counts }) => counts.map(({ label, color }) => [label, labelColor(color)])));
    const options = columns.map(({ title, column, value }) => h("option", { value, selected: value === this.coloring.value }, `Color by ${column} of ${title}`));
    this.coloring.replaceChildren(h("option", { value: "" }, "Color by embedding"), ...options);
    this.coloring.hidden = !options.length;
    this.confusions = tables.map(() => h("div", { class: "confusions" }));
    this.element.replaceChildren(...tables.map((summary, table) => this.createSection(summary, table)));
    this.update();
  }

  createSection({ title, rows, videos, columns, confusions, problem }, table) {
    const mistakes = pluralize(sum(confusions.map(({ count }) => count)), "mistake");
    const isEvaluation = LABEL_COLUMNS.every((column) => column in columns);
    const names = { true_label: "True labels", label: isEvaluation ? "Predicted" : "Labels" };
    return h("section", {},
      h("div", { class: "heading" }, h("h2", {}, title), h("small", {}, `${pluralize(rows, "row")} in ${pluralize(Object.keys(videos).length, "video")}`), isEvaluation && h("a", { href: mistakesUrl({ table }) }, mistakes)),
      problem !== "" && h("p", { class: "failure" }, problem),
      confusions.length > 0 && [h("h3", {}, "True → predicted"), this.confusions[table]],
      Object.entries(columns).map(([column, counts]) => [h("h3", {}, names[column]), chipList(names[column], counts, ({ label, count }) => this.createFilter({ table, column, label }, count))]));
  }

  createFilter(choice, count) {
    const isPressed = () => JSON.stringify(choice) === JSON.stringify(this.chosen);
    const onclick = (event) => (isPressed() ? this.choose(null) : this.choose(choice, event.currentTarget));
    return h("button", { type: "button", "aria-pressed": String(isPressed()), onclick }, this.createLabel(choice.label), " ", h("b", {}, count.toLocaleString("en")));
  }

  choose(choice, button) {
    this.chosen = choice;
    for (const other of this.element.querySelectorAll("button")) other.setAttribute("aria-pressed", other === button);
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
    return this.tables[table].videos[video.id]?.some((pair) => pair[LABEL_COLUMNS.indexOf(column)] === label);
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

/** The mistakes of a `table`, listed as search hits: all of them, or those with one `true_label` and `label`. */
class MistakesPage {
  title = "video_features";
  element = h("div");

  constructor(params) {
    this.params = params;
  }

  async load() {
    const table = Number(this.params.get("table")) || 0;
    const heading = this.params.has("label") ? LABEL_COLUMNS.map((column) => this.params.get(column)).join(" → ") : "Mistakes";
    setTitle(this, heading);
    this.element.append(h("a", { class: "faint", href: "#/" }, "← All videos"), h("h1", {}, heading));
    await waitForRun(() => run.is_whole);
    const chooser = new SpanChooser(`mistakes ${this.params}`, "mistakes", ({ row }) => ({ table, row }));
    chooser.setSpans(await fetchJson(`api/tables/${table}/mistakes?${this.params}`));
    const status = h("p", { class: "faint", role: "status" }, `${pluralize(chooser.spans.length, "row")} of ${run.tables[table]}, as true label → predicted label.`);
    this.element.append(h("div", { class: "heading" }, status, chooser.element), ...spanList(chooser, { mistakes: String(this.params) }));
  }
}
