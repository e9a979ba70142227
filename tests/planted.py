"""Plants faults that a user would notice, one at a time, and lists those that no test detects.

    python tests/planted.py                  # all faults; takes minutes
    python tests/planted.py --only audio     # those with `audio` in their name or file

Each fault first meets the tests of `make test`, without the ffmpeg command, and only then the rest of what CI runs.
Run it after deleting or merging tests. It first checks that every fault still matches the source.
"""

import argparse
import multiprocessing
import os
import re
import shutil
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[1]
SOURCE = "src/video_features"
LIBRARIES = ["pytest", "torch", "torchvision", "timm", "open_clip", "av", "openvino", "pandas"]  # seconds each time
# The selections of the Makefile.
QUICK, SLOW = "not slow and not downloads", "(slow or downloads) and not sweep"
NO_TESTS_SELECTED = 5  # pytest's exit status


class Fault(NamedTuple):
    """A text replacement in one source file, and the tests of which one must then fail.

    Attributes:
        text: Must occur exactly once in the file.
        tests: Files below `tests/`, optionally with `-k` to leave out slow tests.
    """

    name: str
    file: str
    text: str
    replacement: str
    tests: str


FAULTS = [
    # Timestamps and sampling
    Fault(
        "a frame is early or late at a sampling rate",
        "media/timeline/frame_rates.py",
        "(2 * abs(numerator) + denominator) // (2 * denominator)",
        "abs(numerator) // denominator",
        "media/timeline/test_windows.py",
    ),
    Fault(
        "a segment is one frame too long",
        "media/timeline/frame_ranges.py",
        "self._starts_before(until, start, end)",
        "start <= until",
        "media/timeline/test_frame_ranges.py",
    ),
    Fault(
        "the last window is missing",
        "media/timeline/windows.py",
        "max(0, (items - self.size) // self.step + 1)",
        "max(0, (items - self.size) // self.step)",
        "media/timeline/test_windows.py",
    ),
    Fault(
        "an embedding ends one frame too early",
        "extraction/inference/stream_chain.py",
        "buffered.times.ends[rows[:, -1]]",
        "buffered.times.starts[rows[:, -1]]",
        "models/test_clips.py",
    ),
    Fault(
        "the last window is padded with its first frame",
        "extraction/preprocessing/array_ops.py",
        "*[items[-1]] * (size - len(items))",
        "*[items[0]] * (size - len(items))",
        "models/test_clips.py",
    ),
    Fault(
        "extraction_total is not spread over the displayed time",
        "extraction/sampling/frame_sampler.py",
        "return ConstantRate(total / seconds, next(",
        "return ConstantRate(self.track.fps, next(",
        "media/test_wrong_headers.py",
    ),
    # A change of x264's version within a file
    Fault(
        "a seek passes over a change of x264's version",
        "media/seeking/seek.py",
        "return [pts for pts, is_old in keyframes if is_old not in (None, starts_old)]",
        "return []",
        "media/test_stream_start.py",
    ),
    Fault(
        "skipped GOPs hide a change of x264's version",
        "media/seeking/packet_index.py",
        " and len(self._x264_workarounds) == 1",
        "",
        "media/test_stream_start.py",
    ),
    Fault(
        "a seek point follows a change of x264's version",
        "media/seeking/seek_points.py",
        " or is_old_x264 not in (None, scan.is_old_x264)",
        "",
        "media/test_stream_start.py",
    ),
    # Frames
    Fault(
        "color channels are swapped",
        "extraction/preprocessing/array_ops.py",
        "return rgb.transpose(2, 0, 1)",
        "return rgb.transpose(2, 0, 1)[::-1]",
        "extraction/preprocessing/test_image_transform.py",
    ),
    Fault(
        "another resize filter is used",
        "extraction/preprocessing/resizing.py",
        "image.resize(size[::-1], PIL.Image.Resampling[interpolation.upper()])",
        "image.resize(size[::-1], PIL.Image.Resampling.BOX)",
        "extraction/preprocessing/test_image_transform.py",
    ),
    Fault(
        "the crop is off center",
        "extraction/preprocessing/array_ops.py",
        "return crop_region(picture, middle, size)",
        "return crop_region(picture, (0, 0), size)",
        "extraction/preprocessing/test_crops.py",
    ),
    Fault(
        "colors are converted with the wrong matrix",
        "media/rendering/frame_converter.py",
        "src_colorspace=Colorspace.ITU601, dst_colorspace=Colorspace.ITU601",
        "src_colorspace=Colorspace.ITU709, dst_colorspace=Colorspace.ITU709",
        "media/test_video.py",
    ),
    Fault(
        "rotation is ignored",
        "media/rendering/side_data.py",
        "is_transposed = abs(b) > abs(a)",
        "is_transposed = abs(b) < 0",
        "media/test_video.py",
    ),
    Fault(
        "the device swaps blue and red",
        "extraction/preprocessing/device_transform.py",
        "(frame.u, frame.v)",
        "(frame.v, frame.u)",
        "media/test_yuv_planes.py",
    ),
    Fault(
        "the device resizes to one pixel less",
        "extraction/preprocessing/resizing.py",
        "used = weights.any(axis=1)",
        "used = weights.any(axis=1) & (np.arange(taps) != taps // 2 + 1)",
        "extraction/preprocessing/test_device_transform.py",
    ),
    Fault(
        "the device rounds down",
        "extraction/preprocessing/resizing.py",
        "new_full(pixels.shape, 1 << (WEIGHT_BITS - 1))",
        "new_zeros(pixels.shape)",
        "extraction/preprocessing/test_device_transform.py",
    ),
    Fault(
        "a frame has no duration",
        "media/video/video_track.py",
        "self.build_frame(*self._pending, start,",
        "self.build_frame(*self._pending, self._pending[1],",
        "media/test_video.py",
    ),
    Fault(
        "the last frame is lost",
        "media/video/video_track.py",
        "yield self.build_frame(*self._pending, end * self.timing.timescale, (self._previous, None))",
        "pass",
        "media/test_video.py",
    ),
    Fault(
        "a truncated video counts as complete",
        "media/containers/file_track.py",
        "if self.lacks_bytes() or self._is_data_missing(declared, end, MAX_MISSING_SECONDS):",
        "if False:",
        "media/test_video.py",
    ),
    Fault(
        "salvage: a dropped frame hides the gap after it",
        "media/checks/damage.py",
        "extended.loss = held.loss or damaged.loss",
        "extended.loss = held.loss",
        "media/test_salvage.py -k dropped_frame",
    ),
    Fault(
        "salvage: audio in skipped bytes is no loss",
        "media/audio/audio_track.py",
        "self._has_skipped_bytes = True",
        "pass",
        "media/test_salvage.py -k saved_loss",
    ),
    Fault(
        "salvage: the frames after a hole in an AVI come early",
        "media/checks/skipped_bytes.py",
        "self._skipped_ticks += ticks",
        "pass",
        "media/test_salvage.py -k after_a_hole",
    ),
    Fault(
        "a segment starts one frame early",
        "media/timeline/frame_ranges.py",
        "end - since >= SLIDE_SECONDS",
        "end > since",
        "media/test_segments.py -k h264.mp4",
    ),
    # Audio
    Fault(
        "audio has the wrong sample rate",
        "media/audio/resampling.py",
        "is_same_rate = source_rate == self.rate",
        "is_same_rate = True",
        "models/test_vggish.py -k resampled",
    ),
    Fault(
        "channels are summed instead of averaged",
        "media/audio/downmix.py",
        "np.ones(count, np.float32)) / np.float32(count)",
        "np.ones(count, np.float32))",
        "media/test_downmix.py",
    ),
    Fault(
        "padding at the end is not counted",
        "media/timeline/windows.py",
        "return self.frames - min(self.frames,",
        "return 0 * min(self.frames,",
        "models/test_vggish.py -k padded",
    ),
    # Models and their input
    Fault(
        "patches are pooled by maximum instead of mean",
        "extraction/layers/token_pooling.py",
        "return patches.mean(averaged_axes)",
        "return patches.amax(averaged_axes)",
        "models/test_hf_image.py -k timm",
    ),
    Fault(
        "activations are flattened in PyTorch's order instead of TensorFlow's",
        "models/vggish/modeling_vggish.py",
        "maps.permute(0, 2, 3, 1)",
        "maps",
        "models/test_vggish.py -k model_matches_reference",
    ),
    Fault(
        "flow upsampling is normalized over the wrong axis",
        "models/raft/modeling_raft.py",
        "height, width).softmax(dim=2)",
        "height, width).softmax(dim=3)",
        "models/test_flow.py -k raft_matches_torchvision",
    ),
    Fault(
        "PWC-Net gets RGB instead of BGR",
        "models/pwc/modeling_pwc.py",
        "frames.flip(1).float()",
        "frames.float()",
        "models/test_model_parity.py -k pwc",
    ),
    Fault(
        "text embeddings are not normalized",
        "extraction/predictions/zero_shot.py",
        "unit_length(embeddings) @",
        "embeddings @",
        "models/test_model_parity.py -k test_clip",
    ),
    Fault(
        "i3d drops the first frame instead of the last",
        "models/i3d/__init__.py",
        "as_clip(frames[: self.settings.stack_size])",
        "as_clip(frames[-self.settings.stack_size :])",
        "models/test_pipelines.py -k test_i3d",
    ),
    Fault(
        "r21d input is not normalized",
        "models/r21d/__init__.py",
        "std=(0.22803, 0.22145, 0.216989)",
        "std=(1.0, 1.0, 1.0)",
        "models/test_clips.py -k r21d_preprocessing",
    ),
    Fault(
        "the spectrogram uses another window",
        "models/vggish/__init__.py",
        "np.arange(STFT_WINDOW.size) / STFT_WINDOW.size)",
        "np.arange(STFT_WINDOW.size) / (STFT_WINDOW.size - 1))",
        "models/test_vggish.py -k spectrogram",
    ),
    Fault(
        "flow has x and y swapped",
        "models/raft/padding.py",
        "return flow[:, :, top : top + height, left : left + width]",
        "return flow[:, ::-1, top : top + height, left : left + width]",
        "models/test_flow.py -k raft_matches_torchvision",
    ),
    Fault(
        "flow points to the previous frame",
        "models/raft/modeling_raft.py",
        "(first, context), (second, _) = ",
        "(second, _), (first, context) = ",
        "models/test_flow.py -k raft_matches_torchvision",
    ),
    Fault(
        "a clip runs backwards",
        "extraction/preprocessing/array_ops.py",
        ".stack(window, axis=1)",
        ".stack(window[::-1], axis=1)",
        "models/test_clips.py",
    ),
    Fault(
        "the mel scale is wrong",
        "models/vggish/__init__.py",
        "np.asarray(hertz) / 700",
        "np.asarray(hertz) / 600",
        "models/test_vggish.py -k spectrogram",
    ),
    # Batches and runtimes
    Fault(
        "embeddings of a batch are swapped",
        "extraction/inference/batching.py",
        "for items, index in crops]",
        "for items, index in reversed(crops)]",
        "models/test_plugin.py",
    ),
    Fault(
        "the last embedding of a batch repeats the previous one",
        "runtimes/base.py",
        "np.stack(arrays, out=",
        "np.stack([*arrays[:-1], arrays[-2]], out=",
        "models/test_plugin.py",
    ),
    Fault(
        "probabilities do not sum to 1",
        "extraction/predictions/class_scores.py",
        "np.logaddexp.reduce(logits)",
        "logits.max()",
        "runner/test_api.py -k softmax",
    ),
    Fault(
        "NaN embeddings are saved",
        "extraction/pipelines/finite_check.py",
        "np.flatnonzero(~np.isfinite(stored)).tolist()",
        "[]",
        "extraction/test_finite_check.py",
    ),
    Fault(
        "a damaged conversion is used",
        "runtimes/openvino_cache.py",
        "if get_file_crc32(folder / name) != expected:",
        "if False:",
        "runtimes/test_runtimes.py -k damaged_conversion",
    ),
    # GPUs
    Fault(
        "a result is read before the GPU has written it",
        "runtimes/pytorch.py",
        "self._arrived.synchronize()",
        "pass",
        "runtimes/test_gpu_values.py -k copies_wait",
    ),
    Fault(
        "an upload overwrites a batch that the GPU has yet to read",
        "runtimes/pytorch.py",
        "moved.record_stream(torch.cuda.current_stream(device))",
        "pass",
        "runtimes/test_gpu_values.py -k copies_wait",
    ),
    Fault(
        "the next pass overwrites a model's reused output",
        "runtimes/pytorch.py",
        'tensor.to("cpu", dtype, copy=True)',
        'tensor.to("cpu", dtype)',
        "runtimes/test_forward_lock.py -k reuses",
    ),
    # Weights
    Fault(
        "a checkpoint is not loaded strictly",
        "weights/checkpoint.py",
        "unexpected = [name for name in unknown if name in params or name in result.unexpected_keys]",
        "unexpected: list[str] = []",
        "weights/test_weights.py",
    ),
    Fault(
        "a download is not verified",
        "weights/http_download.py",
        "                check(part)\n",
        "",
        "weights/test_downloads.py",
    ),
    Fault(
        "a changed checkpoint counts as the old one",
        "weights/digests.py",
        "status.st_size, status.st_mtime_ns, status.st_ctime_ns, status.st_ino, status.st_dev",
        "status.st_dev",
        "weights/test_digests.py",
    ),
    # Files
    Fault(
        "the sidecar file is not written",
        "outputs/file_sink.py",
        "staged[paths.sidecar] = staging.write_text(metadata.as_text())",
        "staging.write_text(metadata.as_text())",
        "outputs/test_file_sink.py",
    ),
    Fault(
        "a truncated file counts as complete",
        "outputs/integrity.py",
        "if size is None or expected not in (None, size):",
        "if size is None:",
        "outputs/test_integrity.py",
    ),
    Fault(
        "a wrong checksum passes",
        "outputs/readers/layouts/array_files.py",
        "if actual != expected:",
        "if actual is None:",
        "outputs/test_integrity.py",
    ),
    Fault(
        "outputs with other settings count as done",
        "outputs/comparison/differences.py",
        "    if one == two:",
        "    if True:",
        "outputs/test_file_sink.py",
    ),
    Fault(
        "a flow file lacks its last step",
        "outputs/buffers.py",
        "self._write_header(file, count)",
        "self._write_header(file, count - 1)",
        "models/test_flow.py -k streamed_npy",
    ),
    Fault(
        "a video is left out of its dataset",
        "outputs/datasets/packer.py",
        "self._write_shard([item.video for item in group],",
        "self._write_shard([item.video for item in group][:1],",
        "outputs/test_datasets.py",
    ),
    Fault(
        "a shard of a newer version is deleted",
        "outputs/datasets/dataset.py",
        "    except NewerFormatError as error:\n",
        "    except NewerFormatError as error:\n        storage.remove([file])\n",
        "outputs/test_packing.py -k newer_version",
    ),
    Fault(
        "int8 values have the wrong scale",
        "results/features.py",
        "np.abs(embedding).max(initial=0)) / 127",
        "np.abs(embedding).max(initial=0)) / 128",
        "outputs/test_datasets.py",
    ),
    Fault(
        "a lock is not taken",
        "storage/locks/file_lock.py",
        "is_locked = lock_descriptor(file.fileno(), blocking=False)",
        "is_locked = True",
        "storage/test_storage.py",
    ),
    Fault(
        "two processes extract the same video",
        "storage/locks/claims.py",
        "return path not in self._held and _read_claim(path) == name",
        "return True",
        "storage/test_claims.py runner/test_runs.py",
    ),
    Fault(
        "a torn log line swallows the next one",
        "storage/local_storage.py",
        'lines = b"\\n" + lines',
        "pass",
        "runner/test_runs.py",
    ),
    # Runs
    Fault(
        "a video of a shard is dropped",
        "inputs/tasks.py",
        "        if task.index % num_shards == shard:\n",
        "        if task.index % num_shards == shard and task.index:\n",
        "inputs/test_lists.py",
    ),
    Fault(
        "times in a list are off by a minute",
        "inputs/tables/cells.py",
        "((days * 24 + hours) * 60 + minutes) * 60 + seconds)",
        "((days * 24 + hours) * 60 + minutes + 1) * 60 + seconds)",
        "inputs/test_tables.py",
    ),
    Fault(
        "outcomes are out of order",
        "runner/scheduling/outcome_order.py",
        "            if finished is None:\n                return\n",
        "            if finished is None:\n                continue\n",
        "runner/test_api.py runner/test_runs.py",
    ),
    Fault(
        "failed videos are not retried",
        "outputs/run_log.py",
        'if outcome.status == "failed":',
        'if outcome.status == "done":',
        "runner/test_runs.py",
    ),
    Fault(
        "the videos of a dead process are lost",
        "runner/engines/worker_pool.py",
        "self._retries.extend(retried)",
        "self._retries.extend(retried[1:])",
        "runner/engines/test_processes.py",
    ),
    Fault(
        "a busy server is not retried",
        "storage/http/retries.py",
        "status >= 500 and status != 501",
        "False",
        "media/test_remote.py",
    ),
    Fault(
        "a password is logged",
        "errors.py",
        'r"^([^/?#@]*:[^/]*|[^/?#]*)@"',
        'r"^()@"',
        "runner/test_secrets.py",
    ),
    # Settings, commands and the viewer
    Fault(
        "a number out of bounds is accepted",
        "settings/validation.py",
        "bounds.minimum <= value <= bounds.maximum:",
        "value <= bounds.maximum:",
        "settings/test_any_value.py",
    ),
    Fault(
        "a config file overrides the command line",
        "runner/request.py",
        "return {**kept, **given}",
        "return {**given, **base}",
        "settings/test_config_files.py",
    ),
    Fault(
        "a recipe overrides the user",
        "runner/request.py",
        "return merge_settings(recipe_settings, settings, prefixes)",
        "return merge_settings(settings, recipe_settings, prefixes)",
        "settings/recipes/test_recipes.py",
    ),
    Fault(
        "cached metadata of another library version is used",
        "storage/caches/disk_cache.py",
        'if entry["key"] == key and entry["digest"]',
        'if entry["digest"]',
        "storage/test_disk_cache.py",
    ),
    Fault(
        "a run with failures exits with 0",
        "cli/runs/run_job.py",
        "return EXIT_FAILED if summary.has_failures else EXIT_OK",
        "return EXIT_OK",
        "media/test_unreadable_files.py cli/test_cli.py",
    ),
    Fault(
        "search ranks by length instead of similarity",
        "analysis/search/indexed_output.py",
        "yield steps, l2_normalize(to_vectors(features, key, steps))",
        "yield steps, to_vectors(features, key, steps)",
        "viewer/test_search_index.py",
    ),
    Fault(
        "search trusts the 8-bit index",
        "analysis/search/ranking.py",
        'block.dot_residuals(directions) + block.rows["error"][:, None]',
        "block.dot_residuals(directions)",
        "analysis/search/test_search_ranking.py",
    ),
    Fault(
        "embeddings of different model_kwargs are mixed",
        "settings/shared.py",
        'if name == "pred_texts":',
        'if name in ("pred_texts", "model_kwargs"):',
        "analysis/test_incomplete_folders.py",
    ),
    Fault(
        "search ignores model_kwargs in its embedding space",
        "analysis/search/folder_items.py",
        "get_kind(provenance, SAME_SPACE)",
        "provenance.model_label",
        "analysis/test_incomplete_folders.py",
    ),
    Fault(
        "the viewer is served without its token",
        "viewer/access.py",
        "return hmac.compare_digest(given.encode(), secret.encode())",
        "return bool(given)",
        "viewer/test_access.py",
    ),
    # Labels and tables
    Fault(
        "the classifier is tested on its training data",
        "analysis/classification/classification.py",
        "samples.vectors[~is_test], targets[~is_test]",
        "samples.vectors, targets",
        "analysis/test_classify.py -k chance",
    ),
    Fault(
        "the classifier is trained on its test labels",
        "analysis/classification/label_set.py",
        "if labeled.is_held_out == is_held_out]:",
        "if labeled.is_held_out or not is_held_out]:",
        "analysis/test_classify_protocols.py",
    ),
    Fault(
        "a formula in a CSV cell is not escaped",
        "outputs/segments/csv.py",
        "if needs_escape else value",
        "if False else value",
        "outputs/test_segment_table.py",
    ),
    # Edited files and episodes
    Fault(
        "an edit of the same size is overlooked",
        "outputs/edited_files.py",
        "metadata.checksums.get(file_name) == checksum",
        "True",
        "outputs/test_edited_files.py -k test_edit_survives",
    ),
    Fault(
        "a failed rename of an edited file is ignored",
        "storage/owned_files.py",
        "if storage.has_entry(name):",
        "if False:",
        "outputs/test_edited_files.py -k cannot_be_renamed",
    ),
    Fault(
        "a text stays beside other footage",
        "cutting/clip_folder.py",
        "self.texts.release(name)",
        "pass",
        "cutting/test_random_edits.py",
    ),
    Fault(
        "a changed episode keeps its cached length",
        "inputs/tables/episode_lengths.py",
        "identity.address, identity.size_bytes, identity.modified_ns",
        "identity.address",
        "inputs/test_lerobot.py -k changed",
    ),
    # Added workers
    Fault(
        "added workers get no GPU limit",
        "runner/engines/worker_loop.py",
        "limit_allocator(device, message.gpu_bytes)",
        "pass",
        "runner/engines/test_added_workers.py -k most_of_the_card",
    ),
    Fault(
        "added workers may switch RAFT to tiles",
        "runner/worker_advice.py",
        "are_built_in and not may_use_tiles",
        "are_built_in",
        "runner/test_workers.py -k tiles",
    ),
    # Moved videos
    Fault(
        "an edit between the samples goes unnoticed",
        "outputs/readers/videos/relation.py",
        "if saved.sha256 == other.sha256 else",
        "if True else",
        "runner/test_updating.py -k edit",
    ),
    Fault(
        "a renamed video is listed twice",
        "outputs/readers/videos/saved_videos.py",
        "successors[source] = successor",
        "pass",
        "runner/test_updating.py -k known_content",
    ),
    Fault(
        "pruning removes a stale duplicate whose replacement is corrupt",
        "runner/prune.py",
        "if not _has_intact_replacements(removal) or",
        "if not (removal.is_duplicate or _has_intact_replacements(removal)) or",
        "runner/test_tracked_projects.py -k corrupt",
    ),
    Fault(
        "an output with a user's ID counts as a stale duplicate",
        "outputs/readers/videos/saved_videos.py",
        "if not may_have_default_name(output):",
        "if False:",
        "runner/test_tracked_projects.py -k no_stale_duplicate",
    ),
    Fault(
        "an output in another format counts as deleted",
        "outputs/file_sink.py",
        "(self._format, *list_array_formats())",
        "(self._format,)",
        "runner/test_tracked_projects.py -k another_format",
    ),
    Fault(
        "pruning removes the outputs of an unmounted disk",
        "runner/resume/prune_scope.py",
        "num_moved > num_missing",
        "num_moved > 0",
        "runner/test_updating.py -k unmounted",
    ),
    # Programs and outputs of v-iashin/video_features
    Fault(
        "the classes' timestamps are in seconds",
        "reference.py",
        "self._num_extra_timestamps) / features.fps * 1000",
        "self._num_extra_timestamps) / features.fps",
        "test_reference_classes.py",
    ),
    Fault(
        "ExtractI3D returns only rgb by default",
        "reference.py",
        "if self.streams else list(I3D_KEYS)",
        'if self.streams else ["rgb"]',
        "test_reference_classes.py",
    ),
    Fault(
        "ExtractS3D also returns timestamps",
        "reference.py",
        '"s3d"\n    _timing_keys = ()',
        '"s3d"',
        "test_reference_classes.py",
    ),
    Fault(
        "ExtractPWC loses its last timestamp",
        "reference.py",
        '"pwc"\n    _num_extra_timestamps = 1',
        '"pwc"',
        "test_reference_classes.py",
    ),
    Fault(
        "a class replaces a file of another video",
        "reference.py",
        "paths.check_no_collision(storage)",
        "pass",
        "test_reference_classes.py",
    ),
    Fault(
        "a clone's I3D step is one frame too short",
        "cli/clone_config.py",
        '{"step_size": limit_i3d_step(step, size)}',
        '{"step_size": size}',
        "cli/test_old_clone.py",
    ),
    Fault(
        "old I3D outputs with another step are accepted",
        "runner/resume/bare_arrays.py",
        "stored.end_seconds[:2]",
        "stored.end_seconds[:1]",
        "cli/test_old_clone.py",
    ),
]


def problems() -> list[str]:
    """List the faults that do not fit the source any more, or name a test file that does not exist."""
    found = []
    for fault in FAULTS:
        count = (ROOT / SOURCE / fault.file).read_text(encoding="utf-8").count(fault.text)
        if count != 1:
            found.append(f"{fault.name}: its text occurs {count} times in {fault.file}")
        missing = [name for name in fault.tests.split(" -k ")[0].split() if not (ROOT / "tests" / name).exists()]
        found += [f"{fault.name}: no tests/{name}" for name in missing]
    return found


def first_failure(copy: Path, fault: Fault, markers: str) -> str:
    """Plant a fault in a copy of the repository. Return the first test that fails, or "" if none does."""
    file, output = copy / SOURCE / fault.file, copy / "output.txt"
    intact = file.read_text(encoding="utf-8")
    file.write_text(intact.replace(fault.text, fault.replacement), encoding="utf-8")
    process = multiprocessing.Process(target=run_tests, args=(copy, fault.tests, markers, output))
    process.start()
    process.join()
    file.write_text(intact, encoding="utf-8")
    text = output.read_text(encoding="utf-8", errors="replace")
    failure = re.search(r"^(?:FAILED|ERROR) (\S+)", text, re.MULTILINE)
    if process.exitcode == NO_TESTS_SELECTED:
        return ""
    if process.exitcode not in (0, 1) or (failure is None) != (process.exitcode == 0):
        print(f"pytest could not run:\n{text}")
        return ""
    return "" if failure is None else failure[1]


def find_catch(copy: Path, fault: Fault, markers: str) -> str:
    """Like `first_failure`, but exit if the tests also fail without the fault."""
    test = first_failure(copy, fault, markers)
    if test and (broken := first_failure(copy, fault._replace(replacement=fault.text), markers)):
        sys.exit(f"{broken} fails without a planted fault")
    return test


def run_tests(copy: Path, tests: str, markers: str, output: Path) -> None:
    """Run tests on the source in `copy`, until one fails. The exit status is that of pytest."""
    import pytest

    with output.open("wb") as file:
        os.dup2(file.fileno(), 1)
        os.dup2(file.fileno(), 2)
    os.chdir(copy / "tests")
    os.environ["PYTHONPATH"] = str(copy / "src")
    if markers == QUICK:
        folders = [folder for folder in os.get_exec_path() if not shutil.which("ffmpeg", path=folder)]
        os.environ["PATH"] = os.pathsep.join(folders)
    own = str(ROOT / "src"), str(ROOT / "tests")  # not the packages, which may be in a folder of the repository
    sys.path[:] = [str(copy / "src"), *(path for path in sys.path if not path.startswith(own))]
    sys.exit(int(pytest.main(["-x", "--tb=no", "-rfE", "-p", "no:cacheprovider", "-m", markers, *tests.split()])))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default="", metavar="NAME", help="a pattern in the name or file of some")
    only = parser.parse_args().only
    if stale := problems():
        sys.exit("\n".join(stale))
    multiprocessing.set_start_method("forkserver")
    multiprocessing.set_forkserver_preload(LIBRARIES)
    faults = [fault for fault in FAULTS if re.search(only, f"{fault.name} {fault.file}")]
    missed_by_quick, missed = [], []
    with tempfile.TemporaryDirectory() as folder:
        left_out = shutil.ignore_patterns(".*", "__pycache__", "site")
        copy = shutil.copytree(ROOT, Path(folder, "repository"), ignore=left_out)
        for fault in faults:
            test = find_catch(copy, fault, QUICK)
            if not test:
                missed_by_quick.append(fault)
                test = find_catch(copy, fault, SLOW)
            if not test:
                missed.append(fault)
            print(f"{fault.name}: {test or 'NOT FOUND'}", flush=True)
    for target, not_found in (("make test", missed_by_quick), ("make test test-slow", missed)):
        print(f"\n`{target}` finds {len(faults) - len(not_found)} of {len(faults)}")
        for fault in not_found:
            print(f"  not found: {fault.name} ({fault.file})")
    sys.exit(bool(missed))


if __name__ == "__main__":
    main()
