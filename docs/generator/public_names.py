"""What the references publish, besides the names in each module's `__all__`. Listing a member makes it public API."""

# The modules that model authors import.
MODEL_MODULES = (
    "video_features.models.base",
    "video_features.extraction",
    "video_features.weights",
    "video_features.settings",
)

# The classes whose constructor is public. Users receive or subclass the others.
CONSTRUCTED_CLASSES = (
    "Bounds",
    "ImageTransform",
    "ModelStructure",
    "SegmentRow",
    "SegmentTable",
    "Stream",
    "TimeSteps",
    "Video",
    "Weights",
    "Window",
    "WithHead",
)

# The public attributes, constructor parameters, properties and methods of each class, separated by spaces. A class
# without an entry has none. A function needs an entry only if some of its parameters are internal.
MEMBERS = {
    # video_features
    "Classification": (
        "feature evaluations folds predictions num_predicted warnings num_held_out group held_out num_missing "
        "accuracy as_json save_classifier plot save_figure"
    ),
    "Clip": "row status file reason start_seconds end_seconds frames widened_seconds seconds as_json",
    "Comparison": "scores forced differences warnings made_by protocol as_json",
    "Duplicates": "samples pairs keep files rows flat_rows products warnings videos shots as_json",
    "Evaluation": "feature accuracy balanced_accuracy majority_baseline f1 support confusion_matrix fold_accuracies",
    "Extractor": "feature name settings extract iter_extract",
    "Features": (
        "values start_seconds end_seconds fps padded_frames predictions record scales texts extractor_name warnings "
        "embeddings measures name shapes feature model_name source timestamps_ms end_timestamps_ms between select "
        "with_name read_float32 to_pandas arrays plot"
    ),
    "Outcome": (
        "location feature status reason features files elapsed_seconds video_seconds error warnings change "
        "extractor_name fault worker as_json"
    ),
    "OutputIndex": "root videos features outputs find load",
    "Pair": "path start_seconds end_seconds match_path match_start_seconds match_end_seconds similarity group",
    "Plan": (
        "location seconds fps is_estimate frames sound_seconds shapes files reasons not_applicable change actions "
        "explanations"
    ),
    "Prediction": "start_seconds end_seconds classes as_table",
    "Run": "run",
    "RunSummary": "done skipped failed not_applicable failures features text not_applicable_outcomes pruned",
    "SavedOutput": "feature name model_name digest load",
    "SavedVideo": "path segment is_missing outputs name former_names former_paths is_changed",
    "Score": "name value interval floor rows videos deviations per_video sentence baseline higher_is_better",
    "SegmentRow": "path start_seconds end_seconds columns fps written_as is_named_by_id to_video",
    "SegmentTable": "rows columns save to_dicts to_pandas",
    "StackedFeatures": "embeddings paths names start_seconds end_seconds failed to_pandas",
    "Status": (
        "feature model settings began videos done conflicting failed under_way left notes not_applicable damaged "
        "extractor_name is_total_known failed_videos conflicting_videos videos_with_losses as_json"
    ),
    "Video": "source start_seconds end_seconds id columns location",
    "VideoReader": (
        "columns close path name num_frames fps start_seconds end_seconds duration_seconds frame_seconds "
        "get_frames_at get_frames_played_at get_audio"
    ),
    "VideoFeaturesError": "*given hints",
    # video_features.models.base
    "AudioModel": "sample_rate window_seconds hop_seconds",
    "ClipModel": "clip_length",
    "ModelFamily": (
        "name dimension transform weights structure is_normalized tolerates_bf16 Settings settings model_name "
        "build_model get_labels check_settings get_stream_fields get_streams"
    ),
    "VideoModel": "checkpoint read_ahead load_model read compute",
    # video_features.extraction
    "ImageTransform": "resize interpolation backend crop is_bgr mean std",
    "ModelStructure": "feature_maps",
    "Stream": (
        "key model weights build_model structure embedding_shape parts preprocess window steps collate postprocess "
        "is_normalized over labels changed"
    ),
    "TimeSteps": "frames seconds",
    "Window": "size step tail",
    "WithHead": "trunk head head_name",
    # video_features.weights
    "Weights": "url repository filenames path sha256 license revision",
    "load_state_dict_strict": "model state path published_name classifier",
    # video_features.settings
    "Bounds": "minimum maximum why",
    "setting": "default help metavar changes_values is_recorded_by_default bounds",
}
