"""Regenerates the manual's model pages, and its tables of models, commands and API names, from the code.

    python docs/generator/tables.py

Each table sits between `<!-- table: NAME -->` and `<!-- end of table -->`. Tables are committed so that the pages
are readable without building the site.
"""

import dataclasses
import re
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

from api_reference import render_api, render_model_api
from command_reference import render_command, render_commands
from family_info import FamilyInfo, format_table
from family_pages import COMMITTED_FAMILIES, render_page

from video_features.cli.main import cli
from video_features.cli.runs.option_groups import SENTENCE_END
from video_features.model_info.model_catalog import ENTRIES
from video_features.models import registry

DOCS = Path(__file__).parents[1]
TABLE = re.compile(r"(<!-- table: ([\w -]+) -->\n).*?(<!-- end of table -->)", flags=re.DOTALL)


@dataclasses.dataclass(frozen=True)
class Choice:
    """A task, and a model that is recommended for it.

    Attributes:
        name: A name in the model catalog.
        cpu_time: The time for 20 s of video, from benchmarks/model_choices.py.
        megabytes: The size of the weights, if the options need only some of those that the catalog counts.
    """

    task: str
    name: str
    options: str
    cpu_time: str
    megabytes: int | None = None


CHOICES = (
    Choice("search by text: best hits", "siglip", "--fps 1", "7 s"),
    Choice("search by text: faster", "clip", "--fps 1", "4 s"),
    Choice("classify or match scenes and objects", "dinov2", "--fps 1", "8 s"),
    Choice("classify or match scenes and objects: faster", "resnet50.a1_in1k", "--fps 1", "3 s"),
    Choice("recognize actions", "s3d", "", "8 s"),
    Choice("recognize actions in shorter clips †", "r21d", "", "9 s"),
    Choice("features for action localization", "i3d", "--streams rgb", "7 s", megabytes=51),
    Choice("classify audio †", "vggish", "", "3 s"),
    Choice("[transcribe speech](../speech.md)", "speech", "", "8 s"),
    Choice("[caption videos, or ask about them](../captions.md)", "caption", "", "37 s"),
    Choice("optical flow: more accurate †", "raft", "--side-size 256", "about 3 min"),
    Choice("optical flow: faster", "pwc", "--side-size 256", "about 1 min"),
)


def render_choices() -> str:
    """Return the table of tasks, with the command, speed, checkpoint size and license of each recommended model."""
    entries = {entry.name: entry for entry in ENTRIES}
    rows = []
    for choice in CHOICES:
        entry = entries[choice.name]
        command = f"video-features extract {choice.name} videos/ {choice.options}".rstrip()
        size = f"{choice.megabytes or entry.megabytes} MB"
        rows.append([choice.task, f"`{command}`", choice.cpu_time, size, entry.license])
    return format_table(["task", "command", "time for 20 s of video", "weights", "license"], rows)


def render_gated() -> str:
    """Return the table of the well-known models that require a login."""
    rows = []
    for entry in ENTRIES:
        if entry.is_gated:
            rows.append([f"`{entry.name}`", entry.license, f"<https://huggingface.co/{entry.model}>"])
    return format_table(["gated model", "license", "accept it at"], rows)


def render_features() -> str:
    """Return the table of all features."""
    rows = []
    for info in map(FamilyInfo, registry.installed()):
        row = info.card.embedding if info.card else info.summary
        name = f"`{info.name}`"
        if info.name in COMMITTED_FAMILIES:  # its page has the details
            name = f"[{name}](../features/{info.name}.md)"
            row = SENTENCE_END.split(row)[0]
        rows.append([name, info.title.partition(", one ")[0], row, info.symbolic_shape])
    return format_table(["feature", "models", "output per window", "default shape"], rows)


def render_feature(name: str) -> str:
    return render_page(FamilyInfo(name))


TABLES: dict[str, Callable[[], str]] = {
    "choices": render_choices,
    "gated": render_gated,
    "features": render_features,
    "commands": render_commands,
    "api": render_api,
    "model api": render_model_api,
    **{f"command {name}": partial(render_command, name) for name in cli.commands},
    **{f"feature {name}": partial(render_feature, name) for name in COMMITTED_FAMILIES},
}


def refresh_tables(page: str) -> str:
    """Return the page with its generated tables up to date."""
    return TABLE.sub(lambda match: f"{match[1]}\n{TABLES[match[2]]()}\n\n{match[3]}", page)


def main() -> None:
    for path in sorted(DOCS.rglob("*.md")):
        page = path.read_text(encoding="utf-8")
        if (updated := refresh_tables(page)) != page:
            path.write_text(updated, encoding="utf-8")
            print(path, file=sys.stderr)


if __name__ == "__main__":
    main()
