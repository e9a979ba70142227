"""Exports saved shots, speech and other texts as segment tables, subtitles, text files or timelines for video editors.

csv, json, parquet    shots.csv, sentences.csv, words.csv, caption.csv    one file for all videos
srt, vtt, edl, otio   talk.srt                                            one file per video, named as players expect
txt                   talk.txt                                            one file per video, named as trainers expect
"""

import logging
import os
import posixpath
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Literal

from ..._utils.logs import log_and_ignore, log_traceback
from ...errors import OutputError, SettingsError, VideoFeaturesError, escape_unprintable, failure_reason
from ...media.file_kinds import DATA_SUFFIXES, IGNORED_SUFFIXES, VIDEO_SUFFIXES
from ...media.identification.identity import get_stem
from ...messages import Hint, Message, name_choices, to_message
from ...model_info.feature_traits import get_traits
from ...results import Features, LazyFeatures, Outcome
from ...results.transcript import Phrase, get_words, make_phrase, split_cues, split_sentences
from ...results.vectors import SHOTS, SPEECH, TRUNCATED_MEASURE
from ...settings import unknown_name_message
from ...storage import Storage
from ...storage.journal import WrittenFile
from ...storage.owned_files import OwnedFiles
from ...storage.paths.locations import Location, display_location
from ...storage.paths.member_paths import split_member_path
from ...storage.write_guard import WriteGuard
from ..comparison.one_kind import Mixture, find_kind
from ..comparison.policies import INTERCHANGE
from ..formats import SEGMENT_FORMATS, SUBTITLE_FORMATS, TABLE_FORMATS, TEXT_FORMATS, TIMELINE_FORMATS
from ..readers.base import SavedOutput
from ..readers.feature_set import name_text_models, report_other_texts
from ..readers.replaced_videos import ReplacedVideos
from ..readers.videos.saved_videos import get_file_key
from ..segments import SegmentRow, render_segments, write_segments
from ..segments.edl import MAX_EDL_EVENTS, render_edls
from .text_files import CutOffCaptions, list_truncated, open_text_files, render_text_file, write_text_file

log = logging.getLogger(__name__)

Per = Literal["shot", "sentence", "word"]
MAX_SEARCHED_FOLDERS = 100  # for videos in the output folder, which may be a whole disk
SPEECH_COLUMNS = {"text": str, "probability": float}


@dataclass(frozen=True)
class _Unit:
    """What one row of an export stands for: a shot, a sentence, a word, a subtitle cue or a model's text.

    `name` is also the stem of the table's file. `iter_rows` takes the video's path and its features.
    """

    name: str
    feature: str
    iter_rows: Callable[[str, Features], Iterator[SegmentRow]]
    columns: Mapping[str, type] = field(default_factory=dict)


def _iter_shot_rows(path: str, shots: Features) -> Iterator[SegmentRow]:
    for start, end in zip(shots.start_seconds.tolist(), shots.end_seconds.tolist(), strict=True):
        yield SegmentRow(path, max(0, start), end, fps=shots.fps)


def _make_speech_unit(name: str, split: Callable[[Features], Iterable[Phrase]]) -> _Unit:
    def iter_rows(path: str, speech: Features) -> Iterator[SegmentRow]:
        probabilities = speech.read_float32(SPEECH)
        for phrase in split(speech):
            probability = round(float(probabilities[phrase.words].mean()), 4)
            start, end = round(max(0.0, phrase.start_seconds), 3), round(phrase.end_seconds, 3)
            yield SegmentRow(path, start, end, {"text": phrase.text, "probability": probability})

    return _Unit(name, SPEECH, iter_rows, SPEECH_COLUMNS)


def _split_words(speech: Features) -> Iterator[Phrase]:
    return (make_phrase(speech, range(index, index + 1)) for index in range(len(get_words(speech))))


def _iter_text_rows(path: str, features: Features) -> Iterator[SegmentRow]:
    starts, ends = features.start_seconds.clip(0).round(6).tolist(), features.end_seconds.round(6).tolist()
    flags = list_truncated(features)
    for start, end, text, is_truncated in zip(starts, ends, get_words(features), flags, strict=True):
        yield SegmentRow(path, start, end, {"text": text, TRUNCATED_MEASURE: int(is_truncated)})


def _has_truncated_captions(output: SavedOutput) -> bool:
    with log_and_ignore(VideoFeaturesError, log, "Exporting %s will fail", output.source):
        return get_traits(output.feature).writes_captions and any(list_truncated(output.load()))
    return False


UNITS = {
    "shot": _Unit(SHOTS, SHOTS, _iter_shot_rows),
    "sentence": _make_speech_unit("sentences", split_sentences),
    "word": _make_speech_unit("words", _split_words),
}
CUES = _make_speech_unit("cues", split_cues)


def export_segments(
    outputs: Iterable[SavedOutput],
    format: str,
    target: Location,
    guard: WriteGuard,
    replaced: ReplacedVideos,
    *,
    per: str | None,
    overwrite: bool,
    feature: str | None = None,
) -> Iterator[Outcome]:
    """Return an iterator that writes the files, and yields an outcome for each output that goes into them.

    `feature` is the name by which the user has selected the `outputs`, if any. Raises SettingsError if there is nothing
    to export in this format, or if the user has to choose between texts.
    """
    all_outputs = list(outputs)
    units = _choose_units(format, per)  # what the rows stand for: shots, sentences, words or subtitle cues
    features = list(dict.fromkeys(unit.feature for unit in units))
    outputs = [output for output in all_outputs if output.feature in features]
    with_texts = _choose_model_texts(all_outputs, outputs, feature) if _takes_model_texts(format, per) else []
    if not outputs and not with_texts:
        raise _nothing_to_export_error(format, per, features, feature)
    start = partial(_start_export, format=format, target=target, guard=guard, replaced=replaced, overwrite=overwrite)
    if not with_texts:
        return start(outputs, units)
    name = with_texts[0].feature
    shot_units = [unit for unit in units if get_traits(unit.feature).finds_shots]
    columns: dict[str, type] = {"text": str}
    if format in TABLE_FORMATS and any(map(_has_truncated_captions, with_texts)):
        columns[TRUNCATED_MEASURE] = int  # for `cut`
    try:
        return start(outputs + with_texts, [*shot_units, _Unit(name, name, _iter_text_rows, columns)])
    except (SettingsError, OutputError) as error:
        if not outputs:
            raise
        outcomes = start(outputs, shot_units)  # which raises if the problem is not with the texts
        log.warning(Message("converting only the shots: {}", to_message(error)))
        return outcomes


def _start_export(
    outputs: Sequence[SavedOutput],
    units: Sequence[_Unit],
    *,
    format: str,
    target: Location,
    guard: WriteGuard,
    replaced: ReplacedVideos,
    overwrite: bool,
) -> Iterator[Outcome]:
    """Check that the outputs can be exported, and return an iterator that writes their files."""
    _check_single_texts(outputs)
    folder = guard.open_folder(target, "convert")
    if format in TABLE_FORMATS:
        saved_features = {output.feature for output in outputs}
        units = [unit for unit in units if unit.feature in saved_features]
        folder.check(*(f"{unit.name}.{format}" for unit in units))
        return _write_tables(replaced.drop(outputs), units, format, folder)
    groups = _group_by(outputs, lambda output: _name_text_file(output, target) if format == "txt" else output.name)
    groups = {stem: replaced.drop(group) for stem, group in groups.items()}
    if format not in TEXT_FORMATS:
        return _write_video_files(groups, units[0], format, folder)
    if format == "txt":
        _warn_if_no_video_gets_a_file(folder.storage, groups)
    return _write_video_files(groups, units[0], format, open_text_files(folder.storage, guard, overwrite=overwrite))


def _takes_model_texts(format: str, per: str | None) -> bool:
    return per is None and format not in TIMELINE_FORMATS


def _choose_model_texts(
    outputs: Sequence[SavedOutput], exported: Sequence[SavedOutput], feature: str | None
) -> list[SavedOutput]:
    """Return the outputs of the one model whose texts are exported, if any. Transcripts take precedence.

    `exported` has the shots and transcripts among the `outputs` that the format takes. If several models have texts,
    none is chosen. That is an error, unless there are shots to export.
    """
    if any(get_traits(output.feature).finds_words for output in exported):
        report_other_texts(outputs, "converting")
        return []
    with_texts = (output for output in outputs if output.has_model_texts and not get_traits(output.feature).finds_shots)
    by_label = _group_by(with_texts, lambda output: output.model_label)
    if len(by_label) <= 1:
        return next(iter(by_label.values()), [])
    if feature in by_label:  # the only name of a user's `caption` model also matches the built-in feature
        others = name_choices("feature", [label for label in by_label if label != feature])
        log.warning(Message("converting your own model {}", feature, hints=[Hint("for other texts, use {}", others)]))
        return by_label[feature]
    hint = Hint("choose one with {}", name_choices("feature", name_text_models(by_label)))
    if not exported:
        raise SettingsError("the folder has the texts of several models", hints=[hint])
    log.warning(Message("converting only the shots, because the folder has the texts of several models", hints=[hint]))
    return []


def _nothing_to_export_error(format: str, per: str | None, features: list[str], selector: str | None) -> SettingsError:
    requested = format if per is None else f"{format} per {per}"
    takes_texts = _takes_model_texts(format, per)
    if selector is not None:
        contents = " or ".join([*features, "other texts"] if takes_texts else features)
        cause = Message("{} is a format for {}, which {feature} does not have", requested, contents, feature=selector)
        hint = Hint("omit {feature}") if per is None else Hint("omit {feature} or {per}")
        return SettingsError(cause, hints=[hint])
    hints: list[Hint | str] = []
    if takes_texts:
        hints.append("for captions, run `video-features extract caption`")
    elif per is None:
        hints.append(Hint("for spoken sentences, add {per}", per="sentence"))
    return SettingsError(
        f"{requested} is a format for {' or '.join(features)}, and the folder has no such outputs: "
        f"`video-features extract {features[0]}` computes them",
        hints=hints,
    )


def _choose_units(format: str, per: str | None) -> list[_Unit]:
    """Return what the exported rows stand for: shots, sentences, words or subtitle cues.

    `per` is the user's choice. By default, tables get shots, sentences and words, subtitles get cues, text files get
    sentences, and timelines get shots.
    """
    if per is None and format in TABLE_FORMATS:
        return list(UNITS.values())
    if per is None and format == "txt":
        return [UNITS["sentence"]]
    if per is None:
        return [CUES if format in SUBTITLE_FORMATS else UNITS["shot"]]
    if per not in UNITS:
        raise SettingsError(unknown_name_message("per", per, list(UNITS)))
    if format not in SEGMENT_FORMATS:
        raise SettingsError(
            Message("{per} writes time ranges, which {} cannot hold", format, per=per),
            hints=["use csv, json or parquet"],
        )
    if format in TEXT_FORMATS and not get_traits(UNITS[per].feature).finds_words:
        raise SettingsError(f"{format} needs text, which a {per} does not have", hints=[Hint("omit {per}, or use csv")])
    return [UNITS[per]]


def _check_single_texts(outputs: Iterable[SavedOutput]) -> None:
    """Raise SettingsError if a video has two transcripts, or two outputs of a model, with different settings."""
    first: dict[object, SavedOutput] = {}
    for output in outputs:
        if get_traits(output.feature).finds_shots:
            continue
        is_transcript = get_traits(output.feature).finds_words
        video = output.source if is_transcript else get_file_key(output)  # regions have their own settings
        other = first.setdefault((video, output.metadata.source.segment), output)
        if isinstance(find_kind([other, output], INTERCHANGE), Mixture):
            files = " and ".join(display_location(item.files[0]) for item in (other, output))
            kind = "transcripts" if is_transcript else f"outputs of {output.feature}"
            raise SettingsError(f"{output.source} has two {kind}, {files}; convert the folder of one of them")


def _name_text_file(output: SavedOutput, target: Location) -> str:
    """Return the name of an output's text file in `target`, without its suffix.

    If `target` holds the video, the file lies beside the video and has its stem, and all of its time ranges share the
    file. Otherwise the file has the output's name, which is also the name of the clip that `cut` writes for a range.
    """
    if isinstance(target, Path):
        video = Path(output.source)
        for folder in (target.resolve(), target.absolute()):  # a video's recorded path may go through a link
            if video.parent.is_relative_to(folder) and os.path.exists(video):  # noqa: PTH110  # never raises
                stem = video.name if video.is_dir() else get_stem(video.name)  # a folder of frames has no suffix
                return (video.parent / stem).relative_to(folder).as_posix()
        return output.name
    prefix = f"{display_location(target).rstrip('/')}/"
    if output.source.startswith(prefix) and split_member_path(output.source) is None:
        subfolder, slash, file_name = output.source.removeprefix(prefix).rpartition("/")
        return subfolder + slash + get_stem(file_name)
    return output.name


def _warn_if_no_video_gets_a_file(storage: Storage, stems: Collection[str]) -> None:
    """Warn if a folder has videos, but none of them has one of these stems, as when it holds clips of the videos."""
    folders = list(dict.fromkeys(["", *map(posixpath.dirname, stems)]))  # those that get a file
    num_with_files = len(folders)
    video = None
    for index, folder in enumerate(folders):
        if index >= num_with_files and (video is not None or index >= MAX_SEARCHED_FOLDERS):
            break
        entries = {}
        with log_and_ignore(OutputError, log, "Cannot list %s", storage.location(folder)):
            entries = storage.list_folder(folder)
        for name, is_folder in sorted(entries.items()):
            path = posixpath.join(folder, name)
            stem = path if is_folder else posixpath.join(folder, get_stem(name))
            if stem in stems and not name.lower().endswith((*IGNORED_SUFFIXES, *DATA_SUFFIXES)):
                return
            if name.startswith("."):
                continue
            if is_folder and len(folders) < MAX_SEARCHED_FOLDERS:
                folders.append(path)
            elif video is None and name.lower().endswith(VIDEO_SUFFIXES):
                video = path
    if video is not None:
        cause = f"{display_location(storage.root)} has videos, such as {video}, but no text file has the name of one"
        hint = "to write a text file beside each clip of a table, use `video-features cut --text-column COLUMN`"
        log.warning(to_message(escape_unprintable(cause), hints=[hint]))


def _write_tables(
    outputs: Sequence[SavedOutput], units: Sequence[_Unit], format: str, folder: OwnedFiles[WrittenFile]
) -> Iterator[Outcome]:
    """Write one table of all videos for each unit, such as shots or sentences, then yield each output's outcome."""
    errors: dict[SavedOutput, VideoFeaturesError] = {}  # filled by `_load_rows`
    files: dict[str, list[Location]] = {}  # by feature
    for unit in units:
        name = f"{unit.name}.{format}"
        unit_outputs = (output for output in outputs if output.feature == unit.feature)
        outputs_per_video = _group_by(unit_outputs, get_file_key).values()
        rows = (row for group in outputs_per_video for row in _load_rows(group, unit, errors))
        with folder.write(name) as temporary:
            write_segments(rows, temporary, unit.columns, format=format)
        files.setdefault(unit.feature, []).append(folder.storage.location(name))
    folder.close()
    yield from (_make_outcome(output, files[output.feature], errors.get(output)) for output in outputs)


def _write_video_files(
    outputs_by_stem: Mapping[str, Sequence[SavedOutput]], unit: _Unit, format: str, folder: OwnedFiles[WrittenFile]
) -> Iterator[Outcome]:
    """Write separate subtitle, text or timeline files for each video, and yield each output's outcome.

    A stem without outputs is that of a replaced video. Its file from an earlier export is removed, unless it is edited.
    """
    cut_off = CutOffCaptions()
    with closing(folder):
        for stem, group in outputs_by_stem.items():
            folder.remove_temporaries(f"{stem}.{format}")
            if not group:
                with log_and_ignore(OutputError, log, "Cannot remove the file of %s", stem):
                    folder.remove_if_ours(f"{stem}.{format}")
                continue
            errors: dict[SavedOutput, VideoFeaturesError] = {}  # filled by `_load_rows`
            rows = _load_rows(group, unit, errors)
            names: list[str] = []
            try:
                if format == "txt":
                    _check_complete_text(stem, group, errors)
                    names = _write_trainer_file(stem, rows, folder, cut_off)
                    _warn_about_refused_steps(stem, group, rows)
                elif len(errors) < len(group):  # at least one output was readable
                    for name, content in _render_files(stem, rows, format).items():
                        if format in TEXT_FORMATS:
                            write_text_file(folder, name, content)
                        else:
                            folder.write_bytes(name, content)
                        names.append(name)
            except VideoFeaturesError as error:
                errors = dict.fromkeys(group, error)
            locations = [folder.storage.location(name) for name in names]
            yield from (_make_outcome(output, locations, errors.get(output)) for output in group)
    cut_off.warn("for whole captions, run `video-features extract caption` with a higher limit")


def _write_trainer_file(
    stem: str, rows: Sequence[SegmentRow], folder: OwnedFiles[WrittenFile], cut_off: CutOffCaptions
) -> list[str]:
    """Write a video's texts in order of time, and return the file's name unless no caption has a full sentence."""
    name = f"{stem}.txt"
    texts = []
    for row in sorted(rows, key=lambda row: row.start_seconds or 0):
        if not row.columns.get(TRUNCATED_MEASURE):
            texts.append(row.columns["text"])
        elif text := cut_off.shorten(row.columns["text"]):
            texts.append(text)
    if rows and not texts:
        folder.remove_if_ours(name)
        return []
    write_text_file(folder, name, render_text_file(texts))
    return [name]


def _warn_about_refused_steps(stem: str, outputs: Sequence[SavedOutput], rows: Sequence[SegmentRow]) -> None:
    """Warn if a text file has empty lines from `salvage`, which a trainer would take for a caption."""
    has_empty_text = not all(row.columns["text"] for row in rows)
    if has_empty_text and any(output.metadata.source.losses for output in outputs):
        text = "%s.txt has an empty line, and its video has refused time steps or lost frames"
        log.warning(text, escape_unprintable(stem))


def _check_complete_text(
    stem: str, outputs: Sequence[SavedOutput], errors: Mapping[SavedOutput, VideoFeaturesError]
) -> None:
    """Raise an error unless a text file would have all texts of exactly one video."""
    first, *others = dict.fromkeys(output.source for output in outputs)
    if others:
        cause = escape_unprintable(f"{stem}.txt would belong to both {first} and {others[0]}")
        raise OutputError(cause, hints=["rename one of them, and run `extract` again"])
    readable_ranges = {output.metadata.source.segment for output in outputs if output not in errors}
    for output, error in errors.items():
        if output.metadata.source.segment not in readable_ranges:
            raise error


def _group_by[Key](
    outputs: Iterable[SavedOutput], get_key: Callable[[SavedOutput], Key]
) -> dict[Key, list[SavedOutput]]:
    groups: dict[Key, list[SavedOutput]] = {}
    for output in outputs:
        groups.setdefault(get_key(output), []).append(output)
    return groups


def _load_rows(
    outputs: Iterable[SavedOutput], unit: _Unit, errors: dict[SavedOutput, VideoFeaturesError]
) -> list[SegmentRow]:
    """Return the rows of the outputs, and add the error of each unreadable output to `errors`.

    Duplicate rows are dropped. They occur if a video was saved in two formats or layouts.
    """
    rows: list[SegmentRow] = []
    for output in outputs:
        try:
            rows += unit.iter_rows(output.source, output.load())
        except VideoFeaturesError as error:
            errors[output] = error
    return list(dict.fromkeys(rows))


def _render_files(stem: str, rows: list[SegmentRow], format: str) -> dict[str, bytes]:
    """Return {file name: content}."""
    if format != "edl":
        return {f"{stem}.{format}": render_segments(rows, format)}
    texts = render_edls(rows)
    names = [f"{stem}.edl", *(f"{stem}.continued-{number}.edl" for number in range(2, len(texts) + 1))]
    if len(names) > 1:
        first, rest = escape_unprintable(names[0]), escape_unprintable(", ".join(names[1:]))
        log.warning("%s: an EDL holds %d events; the list continues in %s", first, MAX_EDL_EVENTS, rest)
    return dict(zip(names, texts, strict=True))


def _make_outcome(output: SavedOutput, files: Iterable[Location], error: VideoFeaturesError | None) -> Outcome:
    location = output.source
    if error is not None:
        log_traceback(log, f"{location} failed", error)
        return Outcome(location, output.feature, "failed", failure_reason(error, location), error=type(error).__name__)
    features = LazyFeatures(output.load, output.metadata_json).with_name(output.name)
    return Outcome(location, output.feature, "done", "", features, tuple(files))
