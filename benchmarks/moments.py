"""How often the top hit of `search` has the labelled time range, with an IoU of at least 0.5.

    python benchmarks/moments.py [siglip-1 | clip-1 | clip-4 | clip-keyframes | xclip]...

The constants of the rule were chosen on the tuning half. The held-out half shares no footage with it. Besides
scikit-video, this needs the videos of the Debian packages opencv-doc, python3-imageio, python-kivy-examples,
forensics-samples-files and openboard-common: install them, or unpack them into $DEBIAN_ROOT. The two sample videos of
v-iashin/video_features are downloaded, as by `doctor --published`.
"""

import gzip
import os
import sys
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import harness

import video_features
from video_features.cli.doctor.published_cases import LIFTING_VIDEO, SECOND_VIDEO

MIN_IOU = 0.5
DEBIAN_ROOT = Path(os.environ.get("DEBIAN_ROOT", "/"))  # where the packages are installed or unpacked
OPENCV_DOC = DEBIAN_ROOT / "usr/share/doc/opencv-doc"
EXTRACTIONS = {
    "siglip-1": "siglip --fps 1",
    "clip-1": "clip --fps 1",
    "clip-4": "clip --fps 4",
    "clip-keyframes": "clip --keyframes",
    "xclip": "xclip --fps 4 --tail pad",
}
HELD_OUT_FILES = {
    "cockatoo": "usr/lib/python3/dist-packages/imageio/resources/images/cockatoo.mp4",
    "cityCC0": "usr/share/kivy-examples/widgets/cityCC0.mpg",
    "movie-hello": "usr/share/forensics-samples/original-files/movie2/movie-hello.mp4",
    "wannaworktogether": "usr/share/openboard/library/videos/wannaworktogether.mp4",
}
ANIMATION_SECONDS = 68


class Moment(NamedTuple):
    video: str
    start_seconds: float
    end_seconds: float

    def overlaps(self, other: Moment) -> bool:
        is_concurrent = self.start_seconds < other.end_seconds and other.start_seconds < self.end_seconds
        return self.video == other.video and is_concurrent


# Model-labelled, from contact sheets of the videos and before any search was run.
TUNING_QUERIES = {
    "a white stripe on gray asphalt, seen from above": Moment("bikes", 0, 1.2),
    "a man in a suit and tie between cars": Moment("bikes", 1.2, 2.5),
    "a taxi sign on the roof of a car": Moment("bikes", 2, 3),
    "a cyclist with a helmet next to a van": Moment("bikes", 3, 5.5),
    "street traffic behind an iron railing": Moment("bikes", 5.5, 7.5),
    "a bicycle leaning against an old wall": Moment("bikes", 7.5, 10),
    "the legs of a pedestrian on cobblestones": Moment("bikes", 7.4, 9),
    "a cartoon rabbit crawling out of its burrow": Moment("bigbuckbunny", 0, 2),
    "a fat cartoon rabbit stretching its arms": Moment("bigbuckbunny", 2, 4),
    "a cartoon rabbit standing in a meadow": Moment("bigbuckbunny", 2, 5.3),
    "a man talking in a moving car": Moment("carphone_pristine", 0, 4),
    "an animated woman in a purple dress holding a glass": Moment("Megamind", 0, 4.1),
    "an animated man in a turtleneck at a candlelit table": Moment("Megamind", 4.1, 6.4),
    "an animated woman with her eyes closed": Moment("Megamind", 6.4, 7.5),
    "a close-up of a worried cartoon man with glasses": Moment("Megamind", 8.3, 11.3),
    "a green tree seen through a window": Moment("tree", 0, 24),
    "a hand in front of a tree": Moment("tree", 23, 29.6),
    "pedestrians on a campus road, seen by a surveillance camera": Moment("vtest", 0, 30),
    "a camera tripod standing on a lawn": Moment("vtest", 0, 30),
    "a hand holding a black travel mug upright": Moment("cup", 3.5, 8.1),
    "a black mug tilted to the side": Moment("cup", 2, 5),
    "a hand holding a yellow box above a table": Moment("box", 0, 15.2),
    "a blue pen lying on a table": Moment("box", 0, 15.2),
}
HELD_OUT_QUERIES = {
    "a white cockatoo indoors": Moment("cockatoo", 0, 14),
    "an extreme close-up of a black beak": Moment("cockatoo", 3, 8),
    "a parrot with an orange crest, seen from the side": Moment("cockatoo", 11.3, 14),
    "illuminated skyscrapers at night": Moment("cityCC0", 0, 7.6),
    "a screen recording of a terminal window": Moment("movie-hello", 0, 8.3),
    'the title "Wanna work together?"': Moment("animation", 2, 5),
    "several arms reaching for a green circle": Moment("animation", 12, 15),
    "a teacher in front of a blackboard": Moment("animation", 16, 20),
    "an open book with green quotation marks": Moment("animation", 29, 33),
    "people standing around the globe": Moment("animation", 40, 48),
    "the silhouette of a man on a red background": Moment("animation", 55, 63),
    'the words "all rights reserved"': Moment("animation", 64, 68),
}

# Footage without cuts, model-labelled in the same way. A query describes either an event or a whole video, so that a
# rule cannot win just by shortening every hit. Each video is searched alone.
SLOWDOWN = 3  # of bigbuckbunny, whose events are otherwise too brief for 1 fps
LIFTING, DOG = "v_GGSY1Qvo990", "v_ZNVhz7ctTq0"
TUNING_EVENTS = {
    "a rabbit comes out of a hole": Moment("slow_bunny", 0, 6),
    "a rabbit stretches its arms": Moment("slow_bunny", 6, 12),
    "someone waves a hand": Moment("tree", 23.5, 29.6),
    "fingers in front of green leaves": Moment("tree", 23.5, 29.6),
    "a hand tilts a mug": Moment("cup", 2, 5),
}
TUNING_WHOLE_VIDEOS = {
    "an animated film with a rabbit": Moment("slow_bunny", 0, 15.8),
    "green foliage": Moment("tree", 0, 29.6),
    "a black mug": Moment("cup", 0, 8.1),
    "a yellow cardboard box": Moment("box", 0, 15.2),
}
HELD_OUT_EVENTS = {
    "a woman bends over a barbell on the floor": Moment(LIFTING, 0, 6.5),
    "a woman holds a barbell at her shoulders": Moment(LIFTING, 7.5, 12.5),
    "a woman lifts a barbell over her head": Moment(LIFTING, 12.7, 16.5),
    "a dog crosses a driveway": Moment(DOG, 10, 14),
    "a beak fills the whole frame": Moment("cockatoo", 3.3, 7.8),
    "a cockatoo shows its orange crest": Moment("cockatoo", 11.3, 14),
}
HELD_OUT_WHOLE_VIDEOS = {
    "a weightlifter in a gym": Moment(LIFTING, 0, 18.1),
    "a woman with a barbell": Moment(LIFTING, 0, 18.1),
    "a small white dog on a sidewalk": Moment(DOG, 0, 14),
    "a suburban street with lawns": Moment(DOG, 0, 14),
}

# A montage joins these pieces in order, so the range of each query is known by construction.
TUNING_MONTAGES = {
    "montage_a": {
        "a man in the back seat of a car": Moment("carphone_pristine", 0, 3.6),
        "people walking along a road": Moment("vtest", 5, 14),
        "a big white cartoon bunny": Moment("bigbuckbunny", 2, 4.4),
        "a hand moves a box": Moment("box", 2, 9),
        "an animated woman in a restaurant": Moment("Megamind", 0.4, 4),
        "the leaves of a tree": Moment("tree", 2, 6.4),
    },
    "montage_b": {
        "someone holds a thermos": Moment("cup", 0, 8),
        "a cyclist in the city": Moment("bikes", 3.2, 5.4),
        "a tree outside": Moment("tree", 8, 18),
        "a cartoon man with glasses": Moment("Megamind", 8.4, 11),
        "surveillance footage of pedestrians": Moment("vtest", 20, 22),
        "an animated rabbit on a grassy hill": Moment("bigbuckbunny", 0, 5.2),
    },
}
HELD_OUT_MONTAGES = {
    "montage_c": {
        "office towers at night": Moment("cityCC0", 0, 4.4),
        "a white parrot": Moment("cockatoo", 8.6, 14),
        "the pages of a book": Moment("animation", 29.6, 32.4),
        "a computer desktop with a webcam image": Moment("movie-hello", 0, 8),
        "a crowd around planet Earth": Moment("animation", 41, 47),
        "a red silhouette of a person": Moment("animation", 56, 58.4),
    },
    "montage_d": {
        "a Linux command line": Moment("movie-hello", 5, 7.4),
        "a bird looks into the camera": Moment("cockatoo", 0, 3),
        "a guitar and photos on a red background": Moment("animation", 59, 63),
        "a city skyline after dark": Moment("cityCC0", 0, 7.2),
        "a classroom": Moment("animation", 16.4, 19.6),
        "the Creative Commons logo": Moment("animation", 48.2, 51.8),
    },
    "montage_e": {
        "a plain green circle": Moment("animation", 9.4, 11.6),
        "a pet cockatoo": Moment("cockatoo", 0, 14),
        "a copyright notice": Moment("animation", 64.6, 67.6),
        "two tall buildings seen from below": Moment("cityCC0", 4.8, 7.2),
        "a title in white capital letters": Moment("animation", 2.4, 4.6),
        "a black console window": Moment("movie-hello", 1, 6),
    },
}


def collect_tuning_videos() -> list[Path]:
    """Return the videos in their original encoding. Of the surveillance video, only the first 30 s are used."""
    samples = OPENCV_DOC / "examples/data"
    if not samples.is_dir():
        raise SystemExit(f"{samples} is missing: install the Debian package opencv-doc")

    def unpack(path: Path) -> None:
        path.write_bytes(gzip.decompress((OPENCV_DOC / f"opencv4/html/{path.name}.gz").read_bytes()))

    def shorten(path: Path) -> None:
        harness.ffmpeg("-i", samples / path.name, "-t", 30, "-c", "copy", path)

    return [
        *map(harness.footage, ["bikes.mp4", "bigbuckbunny.mp4", "carphone_pristine.mp4"]),
        *(samples / name for name in ("Megamind.avi", "tree.avi")),
        *(harness.cached(name, unpack) for name in ("cup.mp4", "box.mp4")),
        harness.cached("vtest.avi", shorten),
    ]


def collect_held_out_videos() -> list[Path]:
    files = {name: DEBIAN_ROOT / path for name, path in HELD_OUT_FILES.items()}
    for path in files.values():
        if not path.exists():
            raise SystemExit(f"{path} is missing: install the Debian packages that this script's docstring lists")
    shorten = partial(harness.ffmpeg, "-i", files.pop("wannaworktogether"), "-t", ANIMATION_SECONDS, "-c", "copy")
    return [*files.values(), harness.cached("animation.mp4", shorten)]


def collect_uncut_videos() -> list[Path]:
    """Return the videos that only the queries on footage without cuts use."""
    filters = f"scale=640:-2,setpts={SLOWDOWN}*PTS"
    slow_down = partial(harness.ffmpeg, "-i", harness.footage("bigbuckbunny.mp4"), "-an", "-vf", filters, "-r", 8)
    return [harness.cached("slow_bunny.mp4", slow_down), LIFTING_VIDEO.download(), SECOND_VIDEO.download()]


def build_montage(pieces: Sequence[Moment], videos: Sequence[Path], path: Path) -> None:
    by_name = {video.stem: video for video in videos}
    inputs, filters = [], []
    for number, piece in enumerate(pieces):
        inputs += ["-i", by_name[piece.video]]
        trim = f"trim={piece.start_seconds}:{piece.end_seconds},setpts=PTS-STARTPTS"
        filters.append(f"[{number}:v]setpts=PTS-STARTPTS,fps=25,{trim},scale=480:320,setsar=1[v{number}]")
    labels = "".join(f"[v{number}]" for number in range(len(pieces)))
    graph = ";".join([*filters, f"{labels}concat={len(pieces)}"])
    harness.ffmpeg(*inputs, "-filter_complex", graph, "-an", "-r", 25, "-c:v", "libx264", "-preset", "veryfast", path)


def label_montage(name: str, pieces: Mapping[str, Moment]) -> dict[str, Moment]:
    labels, start = {}, 0.0
    for text, piece in pieces.items():
        end = start + piece.end_seconds - piece.start_seconds
        labels[text] = Moment(name, start, end)
        start = end
    return labels


def collect_groups() -> dict[str, list[tuple[list[Path], Mapping[str, Moment]]]]:
    """Return, for each group of queries, the sets of videos that are searched together, with their labels."""
    halves = {
        "tuning": (collect_tuning_videos(), TUNING_QUERIES, TUNING_MONTAGES),
        "held out": (collect_held_out_videos(), HELD_OUT_QUERIES, HELD_OUT_MONTAGES),
    }
    groups: dict[str, list[tuple[list[Path], Mapping[str, Moment]]]] = {}
    by_name = {video.stem: video for video in collect_uncut_videos()}
    for half, (videos, queries, montages) in halves.items():
        by_name.update({video.stem: video for video in videos})
        groups[f"{half}, videos"] = [(videos, queries)]
        groups[f"{half}, montages"] = []
        for name, pieces in montages.items():
            montage = harness.cached(f"{name}.mp4", partial(build_montage, list(pieces.values()), videos))
            groups[f"{half}, montages"].append(([montage], label_montage(name, pieces)))
    uncut_groups = {
        "tuning, uncut, events": TUNING_EVENTS,
        "tuning, uncut, whole videos": TUNING_WHOLE_VIDEOS,
        "held out, uncut, events": HELD_OUT_EVENTS,
        "held out, uncut, whole videos": HELD_OUT_WHOLE_VIDEOS,
    }
    for group, queries in uncut_groups.items():
        groups[group] = [([by_name[label.video]], {text: label}) for text, label in queries.items()]
    return groups


def compute_iou(first: Moment, second: Moment) -> float:
    if not first.overlaps(second):
        return 0
    intersection = min(first.end_seconds, second.end_seconds) - max(first.start_seconds, second.start_seconds)
    return intersection / (max(first.end_seconds, second.end_seconds) - min(first.start_seconds, second.start_seconds))


def count_correct(folder: Path, videos: Sequence[Path], labels: Mapping[str, Moment]) -> tuple[int, int, int, int]:
    """Count the queries whose top hit has the right video, the right range, and the right range in its video alone.

    The fourth count is of the queries for which the best frame of the right video is within the labelled range.
    A hit depends only on its own video, so all hits are listed once, and then filtered.
    """
    names = {video.stem for video in videos}
    hits: dict[str, list[Moment]] = {text: [] for text in labels}
    best_seconds: dict[str, float] = {}
    for hit in video_features.search(folder, list(labels), top=10_000, min_probability=0):
        if Path(hit.path).stem in names:
            hits[hit.query].append(Moment(Path(hit.path).stem, hit.start_seconds, hit.end_seconds))
        if Path(hit.path).stem == labels[hit.query].video:
            best_seconds.setdefault(hit.query, hit.best_seconds)
    right_video = among_all = alone = right_frame = 0
    for text, label in labels.items():
        best = hits[text][0]
        best_in_video = next(hit for hit in hits[text] if hit.video == label.video)
        right_video += best.video == label.video
        among_all += compute_iou(best, label) >= MIN_IOU
        alone += compute_iou(best_in_video, label) >= MIN_IOU
        right_frame += label.start_seconds <= best_seconds[text] <= label.end_seconds
    return right_video, among_all, alone, right_frame


def extract(name: str, videos: Sequence[Path]) -> Path:
    folder = harness.CACHE / "moments" / name
    harness.run([*harness.VIDEO_FEATURES, "extract", *EXTRACTIONS[name].split(), *videos, "-o", folder])
    return folder


def main() -> None:
    groups = collect_groups()
    all_videos = sorted({video for sets in groups.values() for videos, _ in sets for video in videos})
    folders = {name: extract(name, all_videos) for name in sys.argv[1:] or EXTRACTIONS}
    rows = []
    for name, folder in folders.items():
        for group, sets in groups.items():
            counts = [count_correct(folder, videos, labels) for videos, labels in sets]
            totals = [sum(column) for column in zip(*counts, strict=True)]
            rows.append([name, group, sum(len(labels) for _, labels in sets), *totals])
    header = ["features", "queries", "count", "right video", "right range", "in its video alone", "right best frame"]
    harness.print_table(header, rows)


if __name__ == "__main__":
    main()
