"""Groups the options in the help of `video-features extract FEATURE`: `-h` has the common ones, `--help` all."""

from __future__ import annotations

from typing import Any

import click

COMMON_GROUP = "Common options"
MODEL_GROUP = "Model"  # also takes the settings that no group lists, which are specific to a family
# {title: settings, in the order shown}
GROUPS = {
    COMMON_GROUP: "model_name finetuned_on extraction_fps output_path on_extraction device fast file_with_video_paths "
    "recursive overwrite prune dry_run",
    MODEL_GROUP: "weights weights_key pool layer layers modules token_grid normalize show_pred pred_texts",
    "Sampling and preprocessing": "frame_step extraction_total sampling keyframes min_gap_seconds max_gap_seconds "
    "min_change every steps window anchor stack_size step_size hop_seconds tail first_clip segments per resize "
    "crop_size crops pad_to_square mean std side_size resize_to_smaller_edge preprocessing",
    "Input": "pattern video_root precut source_fps config recipe",
    "Output": "dtype flow_dtype preview layout input_root verify quiet verbose log_json profile",
    "Devices and speed": "devices batch_size precision tf32 runtime decoder batch_across_videos memory_limit",
    "Large runs and clusters": "retry_failed shard isolate time_limit_seconds stall_limit_seconds claim_seconds engine "
    "address workers cpus_per_worker gpus_per_worker",
    "Unusual files": "colours tone_map bit_depth background container_crop square_pixels deinterlace gaps damaged "
    "video_stream audio_stream channels",
}
POSITIONS = {name: (title, index) for title, names in GROUPS.items() for index, name in enumerate(names.split())}
SHORT_HELP_KEY = f"{__name__}.is_short"  # in `Context.meta`
PRECUT_HELP = "The listed files are already cut to their rows: read each whole.  [default: decided by their lengths]"


class GroupedCommand(click.Command):
    """A command whose help lists the options under the titles of `GROUPS`."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.add_help_option = False
        for flag, help in (("-h", "Show the common options."), ("--help", "Show all options.")):
            self.params.append(
                click.Option([flag], is_flag=True, is_eager=True, expose_value=False, callback=_show_help, help=help)
            )

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        groups: dict[str, list[tuple[str, str]]] = {title: [] for title in GROUPS}
        for option in sorted(self.get_params(ctx), key=_position):
            record = option.get_help_record(ctx) if isinstance(option, click.Option) else None
            if record:
                title, _ = _position(option)
                groups[title].append(record)
        if ctx.meta.get(SHORT_HELP_KEY):
            groups = {COMMON_GROUP: groups[COMMON_GROUP]}
        for title, records in groups.items():
            if records:
                with formatter.section(title):
                    formatter.write_dl(records)


def _show_help(context: click.Context, option: click.Parameter, is_given: bool) -> None:
    if is_given and not context.resilient_parsing:
        context.meta[SHORT_HELP_KEY] = "-h" in option.opts
        click.echo(context.get_help(), color=context.color)
        context.exit()


def _position(option: click.Parameter) -> tuple[str, int]:
    """Return the title of an option's group, and its rank there. Unlisted options come last."""
    if option.callback is _show_help:
        return COMMON_GROUP, len(POSITIONS)
    setting = (option.name or "").rpartition(".")[2]  # without the name of `--NAME.SETTING`
    return POSITIONS.get(setting, (MODEL_GROUP, len(POSITIONS)))
