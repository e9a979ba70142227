"""An intact file gets no report of a loss, and the report of a real loss has its size."""

import random
import re
from itertools import pairwise
from pathlib import Path

import av
import pytest

from support.media.damaged_files import FPS, erase_packets, find_position, list_packets, overwrite
from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import gray_frames, write_video
from support.warning_lists import assert_warnings
from video_features import load

pytestmark = pytest.mark.usefixtures("installed_families")

H264 = "-c:v libx264 -preset veryfast -threads 1"
# {file name: (the options for the video and the muxer, the audio codecs)}
CONTAINERS = {
    "h264.mp4": (H264, ["aac"]),
    "fragments.mp4": (f"{H264} -movflags frag_keyframe+empty_moov", ["aac"]),
    "h264.mkv": (H264, ["aac", "flac", "pcm_s16le"]),
    "vp8.webm": ("-c:v libvpx -deadline realtime", ["libopus", "libvorbis"]),
    "live.webm": ("-c:v libvpx -deadline realtime -live 1", ["libopus"]),
    "h264.flv": (H264, ["aac", "libmp3lame"]),
    "mpeg4.avi": ("-c:v mpeg4", ["pcm_s16le", "libmp3lame"]),
    "h264.nut": (H264, ["libopus", "libvorbis", "flac"]),
    "h264.ts": (H264, ["aac", "mp2"]),
    "constant_rate.ts": (f"{H264} -muxrate 2M", ["ac3"]),
    "h264.m2ts": (H264, ["ac3"]),
    "mpeg2.mpg": ("-c:v mpeg2video -bf 2", ["mp2"]),
    "dvd.mpg": ("-c:v mpeg2video -f dvd", ["ac3"]),
    "svcd.mpg": ("-c:v mpeg2video -f svcd -packetsize 2324", ["mp2"]),
    "vcd.mpg": ("-c:v mpeg1video -f vcd", ["mp2"]),
    "constant_rate_vcd.mpg": ("-c:v mpeg1video -f vcd -packetsize 2324 -muxrate 1411200", ["mp2"]),
    "theora.ogv": ("-c:v libtheora -q:v 7", ["libvorbis"]),
    "large_packets.wmv": ("-c:v wmv2 -packet_size 65000", ["wmav2"]),
}


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def pattern(seconds):
    return f"-f lavfi -i testsrc2=s=96x64:r={FPS}:d={seconds}"


def get_losses(features):
    return features.record["source"].get("losses", [])


def count_frames(path):
    """Count with a plain PyAV loop. An empty packet repeats a frame."""
    with av.open(str(path)) as file:
        packets = [packet for packet in file.demux(video=0) if packet.size]
        return sum(len(file.streams.video[0].decode(packet)) for packet in [*packets, None])


def remux(source, target, edit):
    """Copy the video packets that `edit` returns."""
    with av.open(source) as reader, av.open(target, "w") as writer:
        stream = writer.add_stream_from_template(reader.streams.video[0])
        for packet in edit([packet for packet in reader.demux(video=0) if packet.size]):
            packet.stream = stream
            writer.mux(packet)
    return target


def write_screencast(name, draw):
    """Write a video with still frames and pauses, and perhaps a second stream. Return whether that stream is audio."""
    options, audio_codecs = CONTAINERS[name]
    moving, still = draw.randint(4, 8), draw.randint(0, 6)
    seconds = moving + still
    starts = [draw.uniform(0.3, seconds - 1) for _ in range(draw.randint(1, 3))]
    pauses = "+".join(
        f"between(t,{start:.2f},{min(start + draw.uniform(0.1, 4), seconds - 0.3):.2f})" for start in starts
    )
    filters = f"loop={still * FPS}:1:{draw.randint(1, moving * FPS - 1)},setpts=N,select='not({pauses})'"
    inputs, outputs = pattern(moving), f"-map 0 -filter:v:0 {filters} -fps_mode passthrough -g {draw.choice([12, 250])}"
    second = draw.choice(["none", "noise", "silence", "video"])
    has_audio = second in ("noise", "silence")
    if has_audio:
        source = "anoisesrc=r=44100:seed=1" if second == "noise" else "anullsrc=r=44100:cl=mono"
        inputs += f" -f lavfi -t {seconds + draw.choice([-2, 0, 3])} -i {source}"
        outputs += f" -map 1 -c:a {draw.choice(audio_codecs)}"
    elif second == "video" and not name.endswith((".flv", ".m2ts")):  # their muxers take only one
        inputs += f" -f lavfi -i testsrc2=s=64x48:r={FPS}:d={seconds}"
        outputs += " -map 1"
    ffmpeg(inputs, outputs, options, name)
    return has_audio


@pytest.mark.sample(quick=2, ci=36)
@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize("name", CONTAINERS)
def test_intact_file_has_no_losses(name, seed):
    has_audio = write_screencast(name, random.Random(f"{name} {seed}"))
    features = load("colour").extract(name)
    assert len(features) == count_frames(name) and get_losses(features) == []
    assert get_losses(load("colour", fps=1).extract(name)) == []
    if has_audio:
        assert get_losses(load("loudness").extract(name)) == []


@pytest.mark.slow
@pytest.mark.parametrize("suffix", [".ts", ".m2ts"])
@pytest.mark.parametrize("flags", ["initial_discontinuity", "0"])
def test_pause_between_joined_recordings_is_no_loss(suffix, flags):
    for index in range(2):
        options = f"-mpegts_flags {flags} -output_ts_offset {4 * index}"
        ffmpeg(pattern(2), "-f lavfi -i sine=d=2", H264, options, f"{index}{suffix}")
    path = Path(f"joined{suffix}")
    path.write_bytes(Path(f"0{suffix}").read_bytes() + Path(f"1{suffix}").read_bytes())
    features = load("colour").extract(path)
    assert len(features) == 4 * FPS and features.warnings == ()
    assert get_losses(load("loudness").extract(path)) == []


@pytest.mark.slow
def test_video_cd_with_sector_headers_has_no_losses():
    """In a .dat file, each pack lies between a CD sector's header and its checksum."""
    ffmpeg(pattern(6), "-vf select='not(between(t,2,4))' -fps_mode passthrough -f vcd -packetsize 2324 a.mpg")
    data = Path("a.mpg").read_bytes()
    header = b"\0" + b"\xff" * 10 + b"\0" + bytes.fromhex("00020002 0101620f 0101620f")
    sectors = b"".join(header + data[start : start + 2324] + b"\x12\x34\x56\x78" for start in range(0, len(data), 2324))
    size = len(sectors).to_bytes(4, "little")
    Path("a.dat").write_bytes(b"RIFF" + size + b"CDXAfmt \x10\0\0\0" + bytes(16) + b"data" + size + sectors)
    features = load("colour").extract("a.dat")
    assert len(features) == count_frames("a.mpg") and features.warnings == ()


@pytest.mark.slow
def test_hole_in_a_video_cd_is_reported():
    ffmpeg(pattern(8), "-f lavfi -i sine=d=8 -q:v 2 -f vcd a.mpg")
    path = Path("a.mpg")
    start = find_position(path, 50) + 300
    overwrite(path, start, bytes(find_position(path, 125) - start + 300))
    assert_warnings(get_losses(load("colour", salvage=True).extract(path)), "s of the video cannot be decoded")


@pytest.mark.slow
@pytest.mark.parametrize("splices", [[2], [1, 4]])
@pytest.mark.parametrize("name", ["a.mkv", "a.mp4", "a.ts"])
def test_frames_that_hevc_drops_after_a_splice_are_reported(name, splices):
    ffmpeg(pattern(16), "-c:v libx265 -preset ultrafast -x265-params log-level=0:keyint=50:min-keyint=50 whole.mp4")

    def remove_gops(packets):
        for gop in reversed(splices):
            keyframes = [index for index, packet in enumerate(packets) if packet.is_keyframe]
            first, stop = keyframes[gop], keyframes[gop + (3 if len(splices) == 1 else 1)]
            shift = packets[stop].dts - packets[first].dts
            for packet in packets[stop:]:
                packet.pts, packet.dts = packet.pts - shift, packet.dts - shift
            packets = packets[:first] + packets[stop:]
        return packets

    remux("whole.mp4", name, remove_gops)
    missing = len(list_packets(Path(name))) - count_frames(name)
    features = load("colour").extract(name)
    assert len(features) == count_frames(name)
    seconds = re.findall(r"([\d.]+) s of the video cannot be decoded", " ".join(get_losses(features)))
    assert sum(map(float, seconds)) == pytest.approx(missing / FPS, abs=0.05)


@pytest.mark.slow
def test_frames_that_the_ranges_do_not_explain_are_counted():
    """The frames before the first keyframe have no range, because the video starts with that keyframe."""
    ffmpeg(pattern(8), H264, "-g 50 -sc_threshold 0 -bf 0 whole.mp4")
    path = Path(remux("whole.mp4", "a.ts", lambda packets: packets[10:]))
    erase_packets(path, 90, 100)
    packets = len(list_packets(path))
    features = load("colour", salvage=True).extract(path)
    assert packets - len(features) >= 40
    assert_warnings(get_losses(features), f"in all, {packets - len(features)} of {packets}", "cannot be decoded")


@pytest.mark.parametrize("pause_at", [20, 30, 34])
def test_pause_with_durations_in_decoding_order_is_no_truncation(pause_at):
    """mkvmerge gives each block the time until the next one in decoding order."""

    def set_durations(packets):
        for packet, following in pairwise(packets):
            packet.duration = following.dts - packet.dts
        return packets

    write_video(Path("a.mp4"), gray_frames(40), b_frames=3, pts=lambda k: k if k < pause_at else k + 200)
    features = load("colour").extract(remux("a.mp4", "a.mkv", set_durations))
    assert len(features) == 40 and get_losses(features) == []


@pytest.mark.slow
@pytest.mark.sample(ci=8)
@pytest.mark.parametrize("share", [0.4, 0.8])
@pytest.mark.parametrize("name", ["h264.ts", "h264.m2ts", "mpeg2.mpg", "h264.nut", "theora.ogv", "live.webm"])
def test_unfilled_end_of_a_preallocated_file_is_reported(name, share):
    options, (audio_codec, *_) = CONTAINERS[name]
    ffmpeg(
        pattern(10), f"-f lavfi -i anoisesrc=d=10:seed=1 -c:a {audio_codec} -b:v 400k -qmin 1 -qmax 3", options, name
    )
    data = Path(name).read_bytes()
    Path(name).write_bytes(data[: int(len(data) * share)].ljust(len(data), b"\0"))
    for extractor in (load("colour"), load("colour", fps=1), load("loudness")):
        losses = get_losses(extractor.extract(name))
        assert sum(f"the last {1 - share:.0%} of the file is unreadable" in loss for loss in losses) == 1


@pytest.mark.slow
def test_unfilled_end_of_a_fragmented_mp4_is_reported_at_a_low_rate():
    ffmpeg(pattern(30), H264, "-g 25 -movflags frag_keyframe+empty_moov a.mp4")
    data = Path("a.mp4").read_bytes()
    filled = data.index(b"moof", len(data) // 3) - 4
    Path("a.mp4").write_bytes(data[:filled].ljust(len(data), b"\0"))
    expected = f"the last {1 - filled / len(data):.0%} of the file is unreadable"
    assert_warnings(get_losses(load("colour", fps=1).extract("a.mp4")), expected)


@pytest.mark.slow
@pytest.mark.parametrize("fps", [None, 0.2])
@pytest.mark.parametrize(("name", "codec"), [("a.ivf", "libvpx"), ("a.ivf", "libvpx-vp9"), ("a.mjpeg", "mjpeg")])
def test_unfilled_end_of_a_piped_video_is_reported_but_padding_is_not(name, codec, fps):
    ffmpeg(pattern(10), f"-c:v {codec} -deadline realtime -g 10 -seekable 0", name)
    data, extractor = Path(name).read_bytes(), load("colour", fps=fps)
    source_fps = 25 if codec == "mjpeg" else None
    for zeros in (0, 4096, 200_000):
        Path(name).write_bytes(data + bytes(zeros))
        assert get_losses(extractor.extract(name, source_fps=source_fps)) == []
    with av.open(name) as container:
        sizes = [packet.size for packet in container.demux()]
    frames = len(sizes) // 2
    headers = 32 + 12 * (frames + 1) if name == "a.ivf" else 0
    filled = headers + sum(sizes[:frames]) + sizes[frames] // 2
    Path(name).write_bytes(data[:filled].ljust(len(data), b"\0"))
    expected = f"the last {1 - filled / len(data):.0%} of the file is unreadable"
    assert sum(expected in loss for loss in get_losses(extractor.extract(name, source_fps=source_fps))) == 1


@pytest.mark.slow
def test_silence_and_black_frames_are_no_unfilled_end():
    """Without compression, both are zeros, and they may be the last bytes of a file that has no trailer."""
    fragments = "-movflags frag_keyframe+empty_moov+skip_trailer"
    ffmpeg(pattern(4), "-f lavfi -t 4 -i anullsrc", H264, "-c:a pcm_s16le", fragments, "a.mov")
    assert load("colour").extract("a.mov").warnings == ()
    black = "-f lavfi -i color=black:s=320x240:r=2:d=3"
    ffmpeg(black, "-f lavfi -i sine=d=1 -c:v rawvideo -pix_fmt bgr24 -c:a pcm_s16le -seekable 0 a.avi")
    assert load("loudness").extract("a.avi").warnings == ()


@pytest.mark.parametrize("zeros", [4096, 188 * 100, 500_000])
@pytest.mark.parametrize("name", ["a.ts", "a.mpg"])
def test_padding_of_a_recorder_is_no_loss(name, zeros):
    path = write_video(Path(name), gray_frames(40), codec="mpeg2video")
    path.write_bytes(path.read_bytes() + bytes(zeros))
    features = load("colour").extract(path)
    assert len(features) == 40 and features.warnings == ()
