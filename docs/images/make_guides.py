"""Run the guides' commands on real footage and speech: print their output for the pages, and save their figures.

    PYTHONPATH=tests python docs/images/make_guides.py [captions classify compare duplicates speech table training]

Needs the environment of `make test-all`, with ffmpeg, chromium and the recordings of
tests/support/media/spoken_audio.py.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from itertools import permutations
from pathlib import Path

import torch
from make_view import save_screenshot

from support.media.spoken_audio import Recording
from support.models.tfhub_i3d import convert_flax_checkpoint, find_flax_checkpoint
from support.outputs.viewer_run import serving
from video_features.cli.demo.demo_videos import packaged_video

IMAGES = Path(__file__).resolve().parent
NUM_FRAMES = {"bigbuckbunny": 132, "bikes": 250, "carphone_pristine": 120}
# By the name of a new video: a sample video, and the start of one of its shots in seconds.
SHOTS = {
    "a": ("bigbuckbunny", 0),
    "b": ("carphone_pristine", 0),
    "c": ("bikes", 1.2),
    "d": ("bikes", 3.04),
    "e": ("bikes", 5.48),
    "f": ("bikes", 7.48),
}
FILTERS = {"clean": "null", "blurred": "gblur=sigma=2", "noisy": "noise=alls=25:allf=t"}
FVD_FRAMES = 16


def run(command: str, *, exit_code: int = 0) -> None:
    print(f"$ {command}", flush=True)
    assert subprocess.run(command, shell=True, check=False, stderr=subprocess.STDOUT).returncode == exit_code


def transcode(sample: str, target: str, *options: str) -> None:
    Path(target).parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["ffmpeg", "-v", "error", "-i", packaged_video(sample), *options, target], check=True)


def copy_footage(*samples: str) -> None:
    Path("footage").mkdir()
    for sample in samples:
        shutil.copy(packaged_video(sample), "footage")


def captions() -> None:
    copy_footage(*NUM_FRAMES)
    questions = '--questions.cartoon "Is this an animated cartoon?" --questions.indoors "Is this scene indoors?"'
    run(f"video-features extract caption,ask footage/ --segments shots {questions} --fast -o run")
    run("video-features table run --per shot")
    run('video-features table run --per shot --where "cartoon < 0.5" -o keep.csv')
    run("video-features cut keep.csv -o dataset/ --fps 16 --frames 33 --text-column caption")
    run("tail dataset/*.txt")
    with serving(Path("run")) as address:
        save_screenshot("captions.png", f"{address}#/videos/bikes.mp4", seconds=9.8, height=860)


def classify() -> None:
    """Each video shows one shot three times, for 2 s each. The last video has no labels."""
    rows = ["path,start_seconds,end_seconds,label"]
    for (name, (sample, start)), labels in zip(SHOTS.items(), permutations(FILTERS), strict=True):
        shot = f"trim=start={start}:duration=1.8,setpts=PTS-STARTPTS,fps=25,scale=-2:224,tpad=stop=9:stop_mode=clone"
        parts = "".join(f"[0:v]{shot},trim=end_frame=50,{FILTERS[label]}[{label}];" for label in labels)
        inputs = "".join(f"[{label}]" for label in labels)
        transcode(sample, f"{name}.mp4", "-filter_complex", f"{parts}{inputs}concat=n=3", "-an")
        rows += [f"{name}.mp4,{2 * index},{2 * index + 2},{label}" for index, label in enumerate(labels)]
    Path("labels.csv").write_text("\n".join(rows[: -len(FILTERS)]), encoding="utf-8")
    run("head -5 labels.csv")
    run("video-features extract resnet18.a1_in1k *.mp4 --fps 4 -o probe --quiet")
    run("video-features classify probe --labels labels.csv -o predicted.csv --figure confusion.png")
    run("video-features classify probe --labels labels.csv --predict evaluated -o evaluated.csv")
    with serving(Path("probe"), segments=["evaluated.csv"]) as address:
        save_screenshot("mistakes.png", address, height=720)
        save_screenshot("review.png", f"{address}#/mistakes?table=0", height=810, opens_first=True)
    run("video-features extract clip *.mp4 --fps 4 -o probe --quiet")
    run("video-features classify probe --labels labels.csv")
    shutil.copy("confusion.png", IMAGES)


def compare() -> None:
    """Blurred copies of the real clips take the place of generated ones."""
    for sample, num_frames in NUM_FRAMES.items():
        for start in range(0, num_frames - FVD_FRAMES, FVD_FRAMES):
            clip = f"trim=start_frame={start}:end_frame={start + FVD_FRAMES},setpts=N/25/TB,scale=256:256,setsar=1"
            for folder, filters in {"real": clip, "generated": f"{clip},gblur=sigma=4"}.items():
                transcode(sample, f"{folder}/{sample}_{start}.mp4", "-vf", filters, "-r", "25", "-an")
    checkpoint = find_flax_checkpoint()
    assert checkpoint is not None, "see tests/support/models/tfhub_i3d.py"
    torch.save(convert_flax_checkpoint(checkpoint), "i3d.pt")
    for folder in ("real", "generated"):
        run(f"video-features extract --recipe fvd {folder}/ -o fvd/{folder} --weights i3d.pt --quiet")
    run("video-features compare fvd/real fvd/generated")
    run("video-features compare fvd/real -o real.npz")


def duplicates() -> None:
    copy_footage(*NUM_FRAMES, "carphone_distorted")
    transcode("bikes", "generated/excerpt.mp4", "-ss", "3", "-t", "4")
    transcode("bigbuckbunny", "generated/other.mp4", "-vf", "vflip,negate,scale=-2:240")
    run("video-features extract clip footage/ --fps 2 -o copies --quiet")
    run("video-features duplicates copies")
    run("video-features duplicates copies --threshold 0.8")
    run("video-features extract clip generated/ --fps 2 -o candidates --quiet")
    run("video-features duplicates candidates --against copies --threshold 0.95")
    with serving(Path("copies")) as address:
        save_screenshot(
            "duplicates.png", f"{address}#/duplicates", seconds=0.7, height=1400, element="section:has(video)"
        )


def speech() -> None:
    Recording().pause(0.5).say("conf-getpin", "conf-onlyone", "transfer").write(Path("speech.wav"))
    transcode("bikes", "a.mp4", "-i", "speech.wav", "-c:v", "copy")
    run("video-features extract speech a.mp4 -o index")
    run("video-features convert index --format srt -o subtitles")
    run("cat subtitles/a.srt")
    run("video-features convert index --format csv -o tables")
    run("head -4 tables/words.csv")
    run('video-features search index --said "conference"')
    with serving(Path("index")) as address:
        save_screenshot("speech.png", f"{address}#/videos/a.mp4", height=660)


def table() -> None:
    copy_footage(*NUM_FRAMES)
    run("video-features extract shots,quality footage/ -o run --quiet")
    run("video-features table run --per shot")
    run('video-features table run --per shot --where "seconds > 2 and object_motion > 0.01" -o keep.csv')
    run("video-features cut keep.csv -o clips/ --fps 16 --frames 33")
    with serving(Path("run")) as address:
        save_screenshot("quality.png", f"{address}#/videos/bikes.mp4", height=1000)


def training() -> None:
    """Each shot gives one video per class, and two shots are held out. One video is silent, and one is corrupt."""
    for name, (sample, start) in SHOTS.items():
        shot = f"trim=start={start}:duration=1.8,setpts=PTS-STARTPTS,scale=-2:224"
        split = "val" if name in ("e", "f") else "train"
        for label, filters in FILTERS.items():
            audio = ["-an"] if (name, label) == ("b", "clean") else ["-map", "1:a", "-shortest"]
            options = ["-i", str(packaged_video("bigbuckbunny")), "-map", "0:v", "-vf", f"{shot},{filters}", *audio]
            transcode(sample, f"data/{split}/{label}/{name}.mp4", *options)
    Path("data/train/noisy/g.mp4").write_bytes(Path("data/val/noisy/f.mp4").read_bytes()[:10_000])
    run("video-features extract clip data/ -r --fps 2 -o training", exit_code=1)
    run("video-features classify training --labels data/")


def main() -> None:
    guides = {guide.__name__: guide for guide in (captions, classify, compare, duplicates, speech, table, training)}
    for name in sys.argv[1:] or guides:
        with tempfile.TemporaryDirectory() as folder:
            os.chdir(folder)
            guides[name]()
            os.chdir(IMAGES)


if __name__ == "__main__":
    main()
