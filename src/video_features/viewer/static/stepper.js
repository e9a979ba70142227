"use strict";

const STEP_KEYS = { n: 1, p: -1 };
const shownLists = new Map(); // the items of each list as it was last displayed, by `listKey`

/** Identify the list that led to a video. See `withOrigin`. */
const listKey = ({ list, mistakes, search, said }) => JSON.stringify([list, mistakes, search, Boolean(said)]);

/** The list that led to a video's page. After a reload, it is fetched again; those of the start page are gone. */
async function findList({ origin, query, loading }) {
  if (shownLists.has(listKey(origin))) return shownLists.get(listKey(origin));
  let found;
  if (origin.mistakes) found = await fetchScenes(new URLSearchParams(origin.mistakes));
  else if (query) {
    await Promise.all([loading, waitForRun(() => run.is_whole)]); // the page repeats a search by similarity, for its curve
    found = origin.said ? await fetchJson(`api/said?text=${encodeURIComponent(query.text)}`) : finalResults.get(query.string);
  }
  if (found) shownLists.set(listKey(origin), listAllHits(found.spans));
  return shownLists.get(listKey(origin)) ?? [];
}

/** The index of a page's video or hit in a list, or -1. */
function findIndexInList({ name, key, origin }, items) {
  const isSameVideo = (item) => (key ? videoByName.get(item.name)?.key === key : item.name === name);
  const isSame = (item) => String([item.start, item.end, item.box?.step]) === String([origin.start, origin.end, origin.step]) && isSameVideo(item);
  const matches = (item) => item && isSame(item);
  const index = origin.position - 1; // distinguishes items with the same range, but the list may have changed since
  return matches(items[index]) ? index : items.findIndex(matches);
}

/** The bar above a video that leads back to its list, and through it. It outlasts the pages, so its buttons keep the focus. */
class Stepper {
  items = [];
  index = -1;
  back = h("a", { class: "faint" });
  previous = this.createButton("Previous", "P", -1);
  next = this.createButton("Next", "N", 1);
  position = h("span", { role: "status" });
  controls = h("div", { class: "tools" }, this.previous, this.position, this.next);
  about = h("b");
  element = h("nav", { class: "stepper", "aria-label": "List of this video" }, this.back, this.about, this.controls);

  createButton(text, key, by) {
    const onclick = (event) => {
      if (event.detail > 0) byId("main").focus({ preventScroll: true }); // after a click, Space plays the video
      this.step(by);
    };
    return h("button", { type: "button", "aria-keyshortcuts": key, onclick }, text, " ", h("kbd", { "aria-hidden": "true" }, key));
  }

  async show(shownPage) {
    const { list, mistakes, search, said } = shownPage.origin ?? {};
    this.origin = { list, mistakes, search, said };
    this.element.hidden = Boolean(exported) || !(list || mistakes || search);
    if (this.element.hidden || !shownLists.has(listKey(this.origin))) this.setPosition([], -1);
    if (this.element.hidden) return;
    this.back.textContent = list ? "← Back to the videos" : "← Back to the results";
    this.back.href = mistakes ? `#/mistakes?${mistakes}` : (shownPage.query?.url ?? loadList("start page")[0] ?? "#/");
    const items = await findList(shownPage);
    if (page === shownPage) this.setPosition(items, findIndexInList(shownPage, items));
  }

  setPosition(items, index) {
    Object.assign(this, { items, index });
    this.controls.hidden = index < 0;
    this.about.textContent = items[index]?.rows ? describeScene(items[index]) : "";
    this.position.textContent = `${(index + 1).toLocaleString("en")} of ${items.length.toLocaleString("en")}`;
    this.previous.setAttribute("aria-disabled", index === 0); // `disabled` would take the focus away
    this.next.setAttribute("aria-disabled", index === items.length - 1);
  }

  /** Open another item in place of this one, so that the browser's Back returns to the list. */
  step(by) {
    const item = this.items[this.index + by];
    if (this.index < 0 || !item) return;
    const isHit = item.start !== undefined;
    const position = this.index + by + 1;
    history.replaceState(null, "", isHit ? hitUrl(item, { ...this.origin, position }) : withOrigin(videoUrl(item.name), this.origin));
    route(); // at once, since the next key could come before a `hashchange`
  }
}
