"""Times `cut` of 50 shots against a loop of ffmpeg commands with the same encoder settings.

    python benchmarks/cut.py

Every shot of the film starts at a keyframe, which is the best case for the loop: it decodes no frame twice.
"""

import random
import shlex
import tempfile
from itertools import accumulate, pairwise
from pathlib import Path

import av
import harness

FPS, SHOTS = 25, 50
_rng = random.Random(0)
BOUNDARIES = [frame / FPS for frame in accumulate((_rng.randint(25, 75) for _ in range(SHOTS)), initial=0)]
ENCODING = "-c:v libx264 -crf 18 -preset veryfast -c:a aac -b:a 192k -movflags faststart"  # the defaults of `cut`


def build_film(path: Path) -> None:
    """100 s of 720p footage with stereo audio."""
    source = ["-stream_loop", -1, "-i", harness.footage("bigbuckbunny.mp4"), "-t", BOUNDARIES[-1], "-r", FPS]
    keyframes = ["-force_key_frames", ",".join(map(str, BOUNDARIES))]
    harness.ffmpeg(*source, "-c:v", "libx264", "-preset", "veryfast", *keyframes, "-ac", 2, path)


def ffmpeg_loop(film: Path, folder: Path, options: str) -> list[str]:
    commands = (
        f"ffmpeg -nostdin -v error -ss {start} -i {shlex.quote(str(film))} -t {end - start:.2f} {options} "
        + shlex.quote(str(folder / f"{number}.mp4"))
        for number, (start, end) in enumerate(pairwise(BOUNDARIES))
    )
    return ["sh", "-c", " && ".join(commands)]


def count_frames(path: Path) -> int:
    with av.open(path) as container:
        return container.streams.video[0].frames


def main() -> None:
    film, rows = harness.cached("film_720p.mp4", build_film), []
    with tempfile.TemporaryDirectory() as temporary:
        table, folders = Path(temporary, "shots.csv"), [Path(temporary, str(number)) for number in range(4)]
        lines = (f"{film},{start},{end}\n" for start, end in pairwise(BOUNDARIES))
        table.write_text("path,start_seconds,end_seconds\n" + "".join(lines))
        cut = [*harness.VIDEO_FEATURES, "cut", table, "-o"]
        commands = {
            "`cut`": [*cut, folders[0]],
            "ffmpeg loop": ffmpeg_loop(film, folders[1], ENCODING),
            "`cut --copy`": [*cut, folders[2], "--copy"],
            "ffmpeg loop, `-c copy`": ffmpeg_loop(film, folders[3], "-c copy -movflags faststart"),
        }
        for (name, command), folder in zip(commands.items(), folders, strict=True):
            folder.mkdir()
            timing, clips = harness.run(command), list(folder.glob("*.mp4"))
            megabytes = sum(clip.stat().st_size for clip in clips) / 1e6
            costs = f"{timing.seconds:.1f}", f"{timing.cpu_seconds:.1f}", f"{timing.peak_mb:.0f}"
            rows.append([name, *costs, sum(map(count_frames, clips)), f"{megabytes:.1f}"])
    title = f"{SHOTS} shots, {round(BOUNDARIES[-1] * FPS)} frames of 720p"
    harness.print_table([title, "Seconds", "CPU seconds", "Peak MB", "Frames written", "MB written"], rows)


if __name__ == "__main__":
    main()
