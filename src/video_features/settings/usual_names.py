"""Error messages for unknown settings: typos, and names from other tools, such as `num_frames`."""

from collections.abc import Collection, Mapping

from ..errors import short_repr
from ..messages import ALIASES, Hint, Message, Setting, either, join_messages
from .validation import find_close_names, unknown_name_message

Advice = Mapping[str, tuple[Hint, ...]]  # {unknown names, separated by spaces: what to write instead}

TIME_RANGE_NAMES = "start end start_time end_time start_seconds end_seconds duration ss"
# Names that are common in other tools. Suggesting the setting with the closest spelling would not help here.
USUAL_NAMES: Advice = {
    "frame_rate framerate rate sample_fps target_fps": either(
        Hint("use {extraction_fps} for the frames sampled per second")
    ),
    "num_frames n_frames nframes frames max_frames total_frames": either(
        Hint("use {extraction_total} for the frames per video"), Hint("use {stack_size} for the frames per clip")
    ),
    "clip_len clip_length": either(Hint("use {stack_size} for the frames per clip")),
    "stride": either(
        Hint("use {frame_step} for the step between frames"), Hint("use {step_size} for the step between clips")
    ),
    "out outdir out_dir output_dir output_folder save_dir save_path": either(Hint("use {output_path}")),
    "checkpoint ckpt": either(Hint("use {weights} for a file"), Hint("use {model_name} for a pretrained model")),
    "half amp fp16 bf16": either(Hint("use {precision}", precision="bf16"), Hint("{precision}", precision="fp16")),
    "cpu cuda gpu gpus": either(Hint("use {device} or {}", Setting("device", "cpu"), device="cuda")),
    "j jobs n_jobs num_workers": either(Hint("use {workers} to run several processes", workers=4)),
    "resume skip_existing": either("remove it, as finished videos are always skipped"),
}
# Names that are not keywords in the Python API, because a separate function or class does the job.
PYTHON_ADVICE: Advice = {
    TIME_RANGE_NAMES: either(
        "a time range belongs to the video: pass Video(path, start_seconds=1, end_seconds=3) in place of its path"
    ),
    "from_list file_with_video_paths": either("pass read_list(file) in place of the videos"),
    "dry_run": either("call video_features.plan with the same arguments"),
}
# {feature: advice that precedes the above}. SlowFast's `stack_size` is not the number of frames that its model takes.
FEATURE_ADVICE: Mapping[str, Advice] = {
    "slowfast": {
        "num_frames n_frames nframes frames clip_len clip_length": either(
            Hint("the model's number of frames is fixed; use {every} with {window} to choose the frames", window="32f")
        )
    }
}


def find_advice(owner: str, name: str, settings: Collection[str], further: Advice) -> Message | None:
    """Return what to write instead of the unknown setting `name`, or None if there is no advice.

    The advice comes from the `FEATURE_ADVICE` of `owner`, `USUAL_NAMES` and `further`. A hint is left out if it
    suggests a setting that is not among the available `settings`.
    """
    for names, hints in {**FEATURE_ADVICE.get(owner, {}), **USUAL_NAMES, **further}.items():
        usable = [hint for hint in hints if Message("{}", hint).setting_names <= set(settings)]
        if name in names.split() and usable:
            return join_messages(", or ", usable)
    return None


def unknown_setting_message(owner: str, name: str, known: Collection[str], further: Advice, *, see: str) -> str:
    """Return the error message for an unknown keyword or config key, with a suggestion from `known` if possible.

    `owner` names what the setting was given to, such as a feature. `further` maps commonly mistaken names to hints, in
    addition to `USUAL_NAMES`. `see` is a command that lists the settings, or "".
    """
    if name in ALIASES:  # `Setting` shows the name as the user wrote it: `fps` or `extraction_fps`
        cause = Message("unknown setting of {} '{}'", owner, Setting(name))
    else:
        cause = Message("unknown setting of {} {}", owner, short_repr(name))
    advice = find_advice(owner, name, known, further)
    if advice is not None:
        return Message("{}: {}", cause, advice)
    if name in ALIASES:  # a valid setting of other features, so do not look for a typo
        alternatives = ["remove it"]
        if see:
            alternatives.append(f"see `{see}`")
        return Message("{}", cause, hints=[either(*alternatives)])
    similar_names = find_close_names(name, list(known))
    if similar_names:
        return Message("{}: did you mean {}?", cause, join_messages(" or ", map(Setting, similar_names)))
    return unknown_name_message(f"setting of {owner}", name, known, see=see)
