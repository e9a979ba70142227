"use strict";

/** The texts that models have saved for the time at the playhead, such as captions. */
class Captions {
  steps = []; // {start, end, text, title}
  problems = [];
  seconds = 0;
  text = h("div", { class: "captions", tabindex: "0", role: "region", "aria-label": "Caption" });
  element = h("div", { hidden: true }, h("div", { class: "heading" }, h("h2", {}, "Caption")), this.text);

  /** Load the texts among a video's features. */
  async show(features) {
    const captioned = features.filter((feature) => feature.has_captions);
    const listed = JSON.stringify(captioned);
    if (listed === this.listed) return;
    this.listed = listed;
    const responses = await Promise.all(captioned.map(({ id }) => fetchJson(`api/features/${id}/texts`)));
    if (listed !== this.listed) return; // superseded by a newer list
    this.steps = responses.flatMap(({ steps }, index) => steps.map(([start, end, text]) => ({ start, end, text, title: captioned[index].title })));
    this.problems = responses.map(({ problem }) => problem).filter(Boolean);
    this.element.hidden = !captioned.length;
    this.current = null;
    this.follow(this.seconds);
  }

  /** Show the texts at a time. */
  follow(seconds) {
    this.seconds = seconds;
    const current = this.steps.filter(({ start, end, text }) => isDuring(seconds, start, end) && text.trim());
    const isUnchanged = this.current?.length === current.length && current.every((step, index) => step === this.current[index]);
    if (isUnchanged) return; // keeps the text that the user has selected
    this.current = current;
    const captions = current.map(({ start, end, text, title }) => [h("small", {}, `${formatRange(Math.max(0, start), end)} · ${title}`), h("p", { dir: "auto" }, text)]);
    const problems = this.problems.map((problem) => h("p", { class: "failure" }, problem));
    this.text.replaceChildren(...presentChildren([captions, problems, !captions.length && !problems.length && h("p", { class: "faint" }, "No text at this time.")]));
    this.text.scrollTop = 0;
  }
}
