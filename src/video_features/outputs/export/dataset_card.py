"""Renders the dataset card, and merges it into an existing card without losing manual edits.

---                                          front matter: our tag and configs are merged in
tags: [video_features]
---
# Title, manual text                         kept
<!-- video-features push: begin HASH … -->
The generated description                    replaced; kept below the new text if it no longer matches HASH
<!-- video-features push: end -->
"""

import glob
import json
import logging
import math
import re
from collections import Counter
from collections.abc import Iterable
from copy import copy
from dataclasses import dataclass, field
from itertools import chain, count
from pathlib import Path, PurePosixPath
from typing import Any, ClassVar

import yaml

from ...errors import escape_unprintable
from ...storage.atomic_write import short_hash
from ..provenance import Provenance
from .hub_upload import suggest_conversion
from .public_files import OutputFile

log = logging.getLogger(__name__)

MARKER_PATTERN = re.compile(r"<!-- video-features push: (?:begin (\w+))?.*?-->(?:\r?\n)?")
FRONT_MATTER_PATTERN = re.compile(r"\s*^---[ \t]*\r?\n(.*?)^---[ \t]*(?:\r?\n|\Z)", re.DOTALL | re.M)
PUSHED_FILE_PATTERN = re.compile(r".*-\d+-[0-9a-f]{8}\.parquet")
INVALID_CONFIG_CHARS = re.compile(r"[<>:/\\|?*]")  # the `datasets` library rejects these in config names
# Characters that may start Markdown, HTML, math or an emoji code. An underscore inside a word does not.
MARKUP = re.compile(r"[\\`*<>\[\]&~$|\n\r]|(?<![^\W_])_|_(?![^\W_])|:\w+:")


DESCRIPTION_TEMPLATE = """Features of videos, with the time span of each row.

| feature | model | videos | rows | a row |
|---|---|---|---|---|
{table}

## How they were made

{made_by}
## How to load them

```python
{loading}
```
"""
LOADING_EXAMPLE = """from video_features import iter_features

for features in iter_features("FOLDER"):  # to which you have downloaded this dataset
    print(features.source, features.shapes)"""


@dataclass
class FeatureGroup:
    """The outputs of one feature with the same settings and weights.

    `files` are keyed by their names on the Hub, and `shapes` has the shape of one time step for each array.
    """

    provenance: Provenance
    files: dict[str, OutputFile] = field(default_factory=dict)
    num_videos: int = 0
    num_steps: int = 0
    shapes: dict[str, list[int]] = field(default_factory=dict)

    @property
    def title(self) -> str:
        return " ".join(name for name in (self.provenance.feature, self.provenance.model_name) if name)


@dataclass(frozen=True)
class DatasetCard:
    """A generated README.md.

    Attributes:
        metadata: The YAML front matter.
        description: The features, and code that loads them, between the comments of `_wrap_in_markers`.
        model_titles: The `title` of each `FeatureGroup`. Config names are derived from them.
    """

    metadata: dict[str, Any]
    title: str
    description: str
    model_titles: list[str]

    @property
    def body(self) -> str:
        return f"# {self.title}\n\n{self.description}"

    def render(self) -> str:
        return f"---\n{_dump_front_matter(self.metadata)}---\n{self.body}"


def list_lance_datasets(groups: Iterable[FeatureGroup]) -> dict[str, Path]:
    """Return {folder on the Hub: local folder}."""
    datasets = {}
    for group in groups:
        for name, file in group.files.items():
            if name.endswith(".lance"):
                datasets[str(PurePosixPath(name).parent.parent)] = file.path.parent.parent
    return datasets


def build_dataset_card(repo_id: str, groups: list[FeatureGroup], folder: Path) -> DatasetCard:
    # The template puts `loading` in a code block. Each example that is prepended ends its block and opens the next.
    loading = LOADING_EXAMPLE
    metadata: dict[str, Any] = {"tags": ["video_features"]}
    tables = _group_parquet_files(groups, folder, f"hf://datasets/{repo_id}")
    if tables:
        config = json.dumps(next(iter(tables)), ensure_ascii=False)  # the first config's name, quoted
        loading = (
            f'from datasets import load_dataset\n\nload_dataset("{repo_id}", {config})\n```\n\n```python\n{loading}'
        )
        metadata["configs"] = [  # `data_files` are glob patterns
            {"config_name": title, "data_files": [glob.escape(file) for file in files]}
            for title, files in tables.items()
        ]
    for dataset in list_lance_datasets(groups):
        url = f"hf://{PurePosixPath('datasets', repo_id, dataset)}"
        loading = f'import lance\n\nlance.dataset("{url}")\n```\n\n```python\n{loading}'
    description = DESCRIPTION_TEMPLATE.format(
        table="\n".join(_render_table_row(group) for group in groups),
        made_by="\n".join(_render_provenance(group) for group in groups),
        loading=loading,
    )
    model_titles = [group.title for group in groups]
    return DatasetCard(metadata, repo_id.partition("/")[2], _wrap_in_markers(description), model_titles)


def merge_cards(card: str, new: DatasetCard) -> str:
    """Merge the generated card `new` into `card`. Raises yaml.YAMLError if the front matter of `card` is invalid."""
    metadata, text = _split_front_matter(card)
    tags = _ensure_list(metadata.get("tags"))
    metadata["tags"] = tags + [tag for tag in new.metadata["tags"] if tag not in tags]
    titles = [INVALID_CONFIG_CHARS.sub("_", title) for title in new.model_titles]
    configs = _ensure_list(metadata.get("configs"))
    metadata["configs"] = _merge_configs(configs, new.metadata.get("configs", []), titles)
    if not metadata["configs"]:
        del metadata["configs"]
    line_end = "\r\n" if "\r\n" in card else "\n"
    front_matter = f"---\n{_dump_front_matter(metadata)}---\n".replace("\n", line_end)
    if not text.strip():
        return front_matter + new.body.replace("\n", line_end)
    return front_matter + _replace_description(text, new.description.replace("\n", line_end), line_end)


def _group_parquet_files(groups: Iterable[FeatureGroup], folder: Path, target: str) -> dict[str, list[str]]:
    """Return `{config name: files}`, with one config per set of Parquet files that `datasets` reads as one table.

    Warns about legacy files with tensor columns, which `datasets` cannot read.
    """
    tables: dict[tuple[str, str], tuple[str, list[str]]] = {}  # {(folder, schema): (title, files)}
    unreadable: dict[str, None] = {}  # an ordered set of file names
    for group in groups:
        for name, file in group.files.items():
            if name.endswith(".parquet"):
                import pyarrow as pa  # optional dependency
                import pyarrow.parquet as pq

                schema = pq.read_schema(file.path).remove_metadata()
                if any(isinstance(column, pa.BaseExtensionType) for column in schema.types):
                    unreadable[name] = None
                    continue
                key = name.rpartition("/")[0], str(schema)
                _, table_files = tables.setdefault(key, (group.title, []))
                table_files.append(name)
    if unreadable:
        cause = "the `datasets` library cannot load these legacy files"
        log.warning(
            "%s: %s: %s; %s", folder, cause, ", ".join(unreadable), suggest_conversion(folder, "parquet", target)
        )
    # Number the tables that share a title, as in "clip 1" and "clip 2".
    title_counts = Counter(title for title, _ in tables.values())
    unique_titles = []
    for number, (title, _) in enumerate(tables.values(), 1):
        unique_titles.append(title if title_counts[title] == 1 else f"{title} {number}")
    files = (list(dict.fromkeys(names)) for _, names in tables.values())
    return dict(zip(_make_config_names(unique_titles), files, strict=True))


def _make_config_names(titles: list[str]) -> list[str]:
    """Return a unique config name for each title. Titles that `datasets` accepts stay unchanged."""
    names: list[str] = []
    for title in titles:
        base = INVALID_CONFIG_CHARS.sub("_", title)
        candidates = chain([base], (f"{base} {number}" for number in count(2)))
        taken = {*names, *(other for other in titles if other != title)}
        names.append(next(name for name in candidates if name not in taken))
    return names


def _render_table_row(group: FeatureGroup) -> str:
    shapes = ", ".join(f"{key} {' × '.join(map(str, shape)) or '1'}" for key, shape in group.shapes.items())
    provenance = group.provenance
    return f"| {provenance.feature} | {provenance.model_name} | {group.num_videos:,} | {group.num_steps:,} | {shapes} |"


def _render_provenance(group: FeatureGroup) -> str:
    lines = [f"### {group.title}", ""]
    for name, value in group.provenance.concise_settings.items():
        if value is not None:
            lines.append(f"- {name}: {_render_value(value)}")
    for key, weights in group.provenance.weights.items():
        license = f"licence {weights.licence}" if weights.licence else ""
        facts = [f"SHA-256 `{weights.sha256}`", weights.source, license, weights.paper]
        lines.append(f"- weights of {key}: {', '.join(fact for fact in facts if fact)}")
    return "\n".join([*lines, ""])


def _render_value(value: Any) -> str:
    """Return Markdown that displays a setting as it was typed. Text that could be markup becomes a code span."""
    if isinstance(value, list | tuple) and value and all(isinstance(item, str) for item in value):
        return ", ".join(map(_to_code_span, value))
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    return _to_code_span(text) if MARKUP.search(text) else text


def _to_code_span(text: str) -> str:
    text = escape_unprintable(text)  # a line break could end the span
    fence = "`"
    while fence in text:
        fence += "`"
    padding = " " if text != text.strip("` ") else ""  # Markdown removes one space at each end
    return f"{fence}{padding}{text}{padding}{fence}"


def _wrap_in_markers(description: str) -> str:
    """Add the comments by which `merge_cards` finds a description and detects edits to it."""
    begin = f"begin {_hash_words(description)}. A push renews this part: write your own text above or below it."
    return f"<!-- video-features push: {begin} -->\n{description}<!-- video-features push: end -->\n"


def _hash_words(text: str) -> str:
    return short_hash(" ".join(text.split()), 8)


def _replace_description(text: str, description: str, line_end: str) -> str:
    """Put a new description into `text`. The old description is removed unless it was edited."""
    begin = MARKER_PATTERN.search(text)
    if begin is None:
        return text + 2 * line_end + description
    rest = text[begin.end() :]
    # The end marker may have been deleted, so find the end of the old description by its hash.
    old_hash = begin[1]
    line_ends = (line.end() for line in re.finditer("\n", rest))
    old_length = next((end for end in line_ends if _hash_words(rest[:end]) == old_hash), 0)
    return text[: begin.start()] + description + MARKER_PATTERN.sub("", rest[old_length:])


def _merge_configs(existing: list[Any], generated: list[dict[str, Any]], titles: list[str]) -> list[Any]:
    """Merge the newly generated `configs` of a dataset card into the existing configs.

    Handwritten configs are kept. Configs from an earlier push are replaced if they belong to a model in `titles`.
    Otherwise, only their names are sanitized, because one invalid name keeps the entire dataset from loading.
    """
    generated_by_name = {config["config_name"]: config for config in generated}
    # Matches a title with or without the numbers that make config names unique, such as "clip 2".
    title_pattern = re.compile(f"({'|'.join(map(re.escape, titles))})( [0-9]+)*")
    configs = []
    for config in existing:
        fields = config if isinstance(config, dict) else {}
        name = INVALID_CONFIG_CHARS.sub("_", str(fields.get("config_name")))
        files = [str(file) for file in _ensure_list(fields.get("data_files"))]
        is_from_push = bool(files) and all(map(PUSHED_FILE_PATTERN.fullmatch, files))
        if name in generated_by_name:
            configs.append({**fields, **generated_by_name.pop(name)})
        elif not is_from_push:
            configs.append(config)
        elif not title_pattern.fullmatch(name):
            configs.append({**fields, "config_name": name})
    return [*configs, *generated_by_name.values()]


def _ensure_list(value: Any) -> list[Any]:
    """Return a YAML value as a list. Handwritten YAML may have a single value, or none, in place of a list."""
    if isinstance(value, list):
        return value
    return [] if value in (None, "", "~", "null") else [value]


def _split_front_matter(card: str) -> tuple[dict[str, Any], str]:
    if match := FRONT_MATTER_PATTERN.match(card):
        metadata = yaml.load(f"\n{match[1]}", _VerbatimLoader)  # the newline keeps line numbers right in errors
        if isinstance(metadata, dict) or not match[1].strip():  # otherwise `---` is a horizontal rule
            return metadata or {}, card[match.end() :]
    return {}, card


def _dump_front_matter(value: Any) -> str:
    return yaml.safe_dump(value, sort_keys=False, allow_unicode=True, width=math.inf)


class _VerbatimScalar(str):
    """A string that keeps its YAML node, so that it is written back unchanged.

    Normal YAML parsing would turn the language code `no` (Norwegian) into `false`.
    """

    node: yaml.ScalarNode


class _VerbatimLoader(yaml.SafeLoader):  # without constructors, every scalar stays a string
    yaml_constructors: ClassVar[dict[str | None, Any]] = {}

    def construct_scalar(self, node: Any) -> _VerbatimScalar:
        value = _VerbatimScalar(node.value)
        value.node = node
        if node.style == '"' and value.isprintable():
            node.style = "'"  # in double quotes, PyYAML escapes emoji
        return value


# Write a copy of the node, because PyYAML turns a node that appears twice into an alias.
yaml.SafeDumper.add_representer(_VerbatimScalar, lambda _, value: copy(value.node))
