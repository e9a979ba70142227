"use strict";

/** The spoken words of a video. It marks the word at the playhead, and a click on a word seeks to it. */
class Transcript {
  words = []; // {start, end, element}, in order
  sentences = []; // {start, element}, in order
  seconds = 0;

  constructor(onseek) {
    this.onseek = onseek;
    this.choice = h("select", { "aria-label": "Transcript to display", onchange: () => this.load().catch(showError) });
    this.text = h("div", { class: "spoken", tabindex: "0", role: "region", "aria-label": "Transcript", onclick: (event) => this.click(event), onkeydown: (event) => this.onkey(event) });
    this.element = h("div", { class: "transcript", hidden: true }, h("div", { class: "heading" }, h("h2", {}, "Transcript"), this.choice), this.text);
  }

  /** Offer the transcripts among a video's features, and show one of them. */
  async show(features) {
    const transcripts = features.filter((feature) => feature.is_transcript);
    if (this.listed === (this.listed = JSON.stringify(transcripts))) return;
    const chosen = Number(this.choice.value);
    this.choice.replaceChildren(...transcripts.map(({ id, title }) => h("option", { value: id, selected: id === chosen }, title)));
    this.choice.hidden = transcripts.length < 2;
    this.element.hidden = !transcripts.length;
    if (transcripts.length) await this.load();
  }

  async load() {
    const id = this.choice.value;
    const { sentences, problem } = await fetchJson(`api/features/${id}/transcript`);
    if (id !== this.choice.value) return; // superseded by a newer choice
    [this.words, this.sentences, this.current] = [[], [], undefined];
    this.text.replaceChildren(sentences.length ? h("ol", {}, sentences.map((words) => this.sentence(words))) : h("p", { class: "empty" }, problem ?? "No speech was detected."));
    this.follow(this.seconds, true);
  }

  /** Each word is [start, end, text]. The text begins with a space if the language has one there. */
  sentence(words) {
    const [[start]] = words;
    const pieces = words.flatMap(([start, end, text]) => {
      const element = h("span", { "data-start": start }, text.trimStart());
      this.words.push({ start, end, element });
      return [text.startsWith(" ") && " ", element];
    });
    const element = h("li", {}, h("time", { "data-start": start }, formatTime(Math.floor(Math.max(0, start)), 0)), h("p", { dir: "auto" }, pieces));
    this.sentences.push({ start, element });
    return element;
  }

  /** Mark the word at a time, and keep it in view. If the user has scrolled away, only a seek scrolls back. */
  follow(seconds, hasJumped = false) {
    this.seconds = seconds;
    const previous = this.current;
    this.current = this.words[lastStartedBy(this.words, seconds)] ?? this.words[0];
    if (!this.current) return;
    const isSpoken = isDuring(seconds, this.current.start, this.current.end);
    if (previous !== this.current) previous?.element.removeAttribute("aria-current");
    this.current.element.ariaCurrent = isSpoken ? "time" : null;
    if (previous === this.current && !hasJumped) return;
    if ((hasJumped || !previous || this.isInView(previous.element)) && !this.isInView(this.current.element)) {
      this.text.scrollTop = this.current.element.offsetTop - this.text.clientHeight / 3; // scrollIntoView would scroll the page too
    }
  }

  isInView(element) {
    const top = element.offsetTop - this.text.scrollTop;
    return top >= 0 && top + element.offsetHeight <= this.text.clientHeight;
  }

  click(event) {
    const { start } = event.target.dataset;
    if (start !== undefined && getSelection().isCollapsed) this.onseek(Math.max(0, Number(start))); // not while selecting text to copy
  }

  onkey(event) {
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (!step) return;
    event.preventDefault();
    const sentence = this.sentences[Math.max(0, lastStartedBy(this.sentences, this.seconds) + step)];
    if (sentence) this.onseek(Math.max(0, sentence.start));
  }
}

/** The index of the last item that starts by a time, or -1. The items are ordered by their `start`. */
function lastStartedBy(items, seconds) {
  let [low, high] = [0, items.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (items[middle].start <= seconds) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}
