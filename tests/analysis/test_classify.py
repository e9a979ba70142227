"""`classify` on saved features with known classes, one time step per second."""

import csv
import json
import sys
from fractions import Fraction
from itertools import islice
from pathlib import Path

import av
import numpy as np
import pytest
from click.testing import CliRunner
from PIL import Image
from safetensors import safe_open
from sklearn import metrics
from sklearn.linear_model import LogisticRegression
from sklearn.model_selection import PredefinedSplit, cross_val_predict
from sklearn.neighbors import KNeighborsClassifier
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

from support.media.media_files import write_video
from support.outputs.viewer_run import write_features
from support.warning_lists import assert_warnings
from video_features import (
    OutputError,
    SegmentRow,
    SegmentTable,
    SettingsError,
    WeightsError,
    classify,
    extract,
    read_segment_table,
)
from video_features.analysis.classification import nearest_neighbors
from video_features.cli.main import cli


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def save(name, vectors, feature="net", output="out", **more):
    video = Path(f"{name}.mp4").resolve()
    write_features(Path(output) / Path(name).parent, video, feature, np.float32(vectors), seconds=len(vectors), **more)


def one_hot(letters):
    """Each letter is a second with its own direction."""
    return np.eye(4)[["abc-".index(letter) for letter in letters]]


def table(*rows, **columns):
    return SegmentTable(
        SegmentRow(path, start, end, {"label": label, **{name: cells[k] for name, cells in columns.items()}})
        for k, (path, start, end, label) in enumerate(rows)
    )


def spans(result):
    return [(Path(row.path).stem, row.start_seconds, row.end_seconds, row.label) for row in result.predictions]


@pytest.fixture
def events():
    """Four labeled videos, in which `-` is unlabeled."""
    for video in range(4):
        save(f"v{video}", one_hot("--aaaa--bbbb"))
    return [(f"v{video}.mp4", start, start + 4, label) for video in range(4) for start, label in ((2, "A"), (8, "B"))]


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("classes", ["ab", "abc"])
@pytest.mark.parametrize(
    ("options", "reference"),
    [
        ({}, make_pipeline(StandardScaler(), LogisticRegression(max_iter=1000))),
        (
            {"balance": True},
            make_pipeline(StandardScaler(), LogisticRegression(max_iter=1000, class_weight="balanced")),
        ),
        ({"method": "knn", "neighbors": 3}, KNeighborsClassifier(3, metric="cosine")),
    ],
)
def test_metrics_equal_scikit_learn_on_the_same_folds(classes, options, reference):
    rng = np.random.default_rng(0)
    labels = rng.choice(list(classes + "aa"), (7, 30))
    vectors = np.float32([one_hot(row) + rng.normal(3, [1, 0.5, 2, 1], (30, 4)) for row in labels])
    for video, values in enumerate(vectors):
        save(f"v{video}", values)
    rows = [(f"v{video}.mp4", step, step + 1, str(label)) for (video, step), label in np.ndenumerate(labels)]
    result = classify("out", table(*rows), **options)

    folds = np.repeat([result.folds[str(Path(f"v{video}.mp4").resolve())] for video in range(7)], 30)
    assert set(folds) == {0, 1, 2, 3, 4}
    truth = labels.ravel()
    predicted = cross_val_predict(reference, vectors.reshape(-1, 4), truth, cv=PredefinedSplit(folds))
    (evaluation,) = result.evaluations
    assert evaluation.confusion_matrix == metrics.confusion_matrix(truth, predicted).tolist()
    assert result.accuracy == pytest.approx(metrics.accuracy_score(truth, predicted))
    assert evaluation.balanced_accuracy == pytest.approx(metrics.balanced_accuracy_score(truth, predicted))
    assert list(evaluation.f1.values()) == pytest.approx(metrics.f1_score(truth, predicted, average=None))
    assert evaluation.majority_baseline == pytest.approx((truth == "a").mean())


@pytest.mark.parametrize("method", ["linear", "knn"])
def test_labels_that_only_name_the_video_score_at_chance(method):
    """Splitting time steps at random would score 100%: each video has its own direction."""
    rng = np.random.default_rng(0)
    for video in range(60):
        save(f"v{video}", rng.normal(size=64) + rng.normal(0, 0.1, (10, 64)))
    arbitrary = table(*((f"v{video}", 0, 10, "AB"[video % 2]) for video in range(60)))
    assert classify("out", arbitrary, method=method).accuracy == pytest.approx(0.5, abs=0.2)  # 3 standard errors
    result = classify("out", table(*((f"v{video}", 0, 10, f"v{video}") for video in range(6))), method=method)
    assert result.accuracy == 0 and "6 labels" in result.warnings[0]


def test_group_column_keeps_a_subject_out_of_training():
    for video in range(16):  # the embedding reveals the subject, and the subject the label
        save(f"v{video}", np.eye(8)[[video // 2] * 3])
    rows = [(f"v{video}", 0, 3, "AB"[video // 2 % 2]) for video in range(16)]
    labels = table(*rows, subject=[video // 2 for video in range(16)])
    assert classify("out", labels, folds=16).accuracy == 1
    grouped = classify("out", labels, group="Subject")
    assert grouped.accuracy <= 0.5 and set(grouped.folds) == set("01234567")
    with pytest.raises(SettingsError, match="in the groups '1' and '2'"):
        classify("out", table(("v0", 0, 1, "A"), ("v0", 1, 2, "B"), subject=[1, 2]), group="subject")


def test_predictions_are_smoothed_time_ranges_without_background(events):
    save("new", one_hot("---b---aaa-aaa---bbbb"))
    result = classify("out", table(*events), background="none")
    assert spans(result) == [("new", 7, 14, "A"), ("new", 17, 21, "B")]
    assert 0.5 < result.predictions[0].confidence < result.predictions[1].confidence <= 1
    assert result.evaluations[0].support == {"A": 16, "B": 16, "none": 16}
    raw = classify("out", table(*events), background="none", smooth_seconds=0)
    assert [row[1:3] for row in spans(raw)] == [(3, 4), (7, 10), (11, 14), (17, 21)]
    assert classify("out", table(*events)).evaluations[0].support == {"A": 16, "B": 16}
    assert len(classify("out", table(*events), background="none", predict="all").predictions) == 10


@pytest.mark.parametrize(
    ("starts", "ends", "expected"),
    [
        ([0, 1, 2, 3], [2, 3, 4, 5], [(0, 2.5, "A"), (2.5, 5, "B")]),  # overlapping clips
        ([0, 1, 2, 50], [1, 2, 3, 51], [(0, 2, "A"), (2, 3, "B"), (50, 51, "B")]),  # two segments
    ],
)
def test_predicted_ranges_neither_overlap_nor_bridge_gaps(events, starts, ends, expected):
    save("new", one_hot("aabb"))
    np.save("out/net/new_timestamps_ms.npy", 1000.0 * np.array(starts))
    np.save("out/net/new_end_timestamps_ms.npy", 1000.0 * np.array(ends))
    assert [row[1:] for row in spans(classify("out", table(*events), smooth_seconds=0))] == expected


def test_overlapping_labels_are_refused_or_handled(events):
    labels = table(*events, ("v0.mp4", 3, 5, "C"), ("v1.mp4", 2, 4, "A"))
    with pytest.raises(SettingsError, match=r"'C' \(3–5 s\) and 'A' \(2–6 s\) overlap"):
        classify("out", labels)
    assert classify("out", labels, overlap="combine").evaluations[0].support == {"A": 14, "A+C": 2, "B": 16}
    assert classify("out", labels, overlap="shortest").evaluations[0].support == {"A": 14, "B": 16, "C": 2}


def test_labels_that_cannot_be_used_are_reported(events):
    result = classify("out", table(*events, ("gone.mp4", 0, 1, "A"), ("v0", 20, 30, "B"), ("v1", 0, 1, "")))
    empty, missing, short = result.warnings
    assert "gone.mp4" in missing and "1 row with an empty label" in empty and "'B' (20–30 s)" in short


def test_keyframe_gets_the_label_at_its_own_time():
    for video in range(2):
        save(f"v{video}", one_hot("ab"), settings={"keyframes": True})
    rows = [(f"v{video}", *rest) for video in range(2) for rest in [(0, 0.2, "A"), (0.2, 1.2, "B")]]
    assert classify("out", table(*rows)).evaluations[0].support == {"A": 2, "B": 2}


@pytest.mark.parametrize(
    ("header", "path", "labels", "expected"),
    [
        ("video_id", "v{}", ("0", "1"), [0, 1]),
        ("path", "C:\\v{}.mp4", ("1.1", "1.10"), ["1.1", "1.10"]),
        ("path", "v{}.mp4", ("Körper", "Fuß"), ["Körper", "Fuß"]),
    ],
)
def test_labels_as_excel_saves_them_on_another_machine(events, header, path, labels, expected):
    rows = [
        f"{path.format(k)};{start};{start + 4};{label}"
        for k in range(3)
        for start, label in zip((2, 8), labels, strict=True)
    ]
    Path("labels.csv").write_text("\r\n".join([f"{header};start;end;label", *rows]), "utf-8-sig")
    assert [row.label for row in classify("out", "labels.csv").predictions][-2:] == expected


@pytest.mark.parametrize("format", ["csv", "json"])
def test_missing_labels_are_no_classes(events, format):
    rows = [*events, *(("v0.mp4", 0, 2, marker) for marker in ("#N/A", "N/A", "NULL", "<NA>"))]
    records = [dict(zip(("path", "start", "end", "label"), row, strict=True)) for row in rows]
    lines = [",".join(map(str, cells)) for cells in (records[0], *rows)]
    Path(f"labels.{format}").write_text(json.dumps(records) if format == "json" else "\n".join(lines))
    result = classify("out", f"labels.{format}")
    assert set(result.evaluations[0].support) == {"A", "B"}
    assert "4 rows" in result.warnings[0] and "#N/A" in result.warnings[0]


def test_label_files_of_single_videos_are_combined(events):
    for video in range(3):
        Path(f"v{video}.txt").write_text("2.000000\t6.000000\tA\n8.000000\t12.000000\tB\n")
    result = CliRunner().invoke(cli, "classify out --labels v0.txt v1.txt --labels v2.txt --json")
    assert json.loads(result.stdout)["support"] == {"A": 12, "B": 12}


def test_another_existing_file_of_the_same_name_is_not_matched(events):
    Path("other").mkdir()
    for path in ("other/v3.mp4", "v3.mp4"):
        Path(path).touch()
    result = classify("out", table(*events[:6], ("other/v3.mp4", 0, 12, "B")))
    assert result.num_predicted == 1 and "other/v3.mp4" in result.warnings[0]


def test_likely_slips_in_labels_are_reported(events):
    result = classify("out", table(*events, ("v0", 0, 2, "a"), ("v1", 11, None, "B"), ("v2", 0, 1, "NA")), background=0)
    assert set(result.evaluations[0].support) == {"0", "A", "B", "a"}
    assert all(text in " ".join(result.warnings) for text in ("'A' and 'a'", "from 11 s to the end", "empty label"))


@pytest.mark.parametrize("labels", ["videos", "labels.csv"])
def test_whole_videos_are_labeled_by_folder_or_by_name(labels):
    Path("videos").mkdir()
    videos = {f"videos/{label}/day/{k}": label for label in "ab" for k in range(3)}
    for name, label in videos.items():
        save(name, one_hot(f"-{label}"))
    save("new", one_hot("abb-b"))
    rows = [f"{name.removeprefix('videos/')},{label}\n" for name, label in videos.items()]
    Path("labels.csv").write_text("".join(["video,label\n", *rows]))
    result = classify("out", labels)
    assert result.accuracy == 1 and result.evaluations[0].support == {"a": 3, "b": 3}
    assert spans(result) == [("new", 0, 5, "b")]
    with pytest.raises(SettingsError, match=r"0\.mp4 may be"):
        classify("out", table(("0.mp4", None, None, "a")))


def test_command_ranks_features_and_saves_its_results(events):
    rng = np.random.default_rng(0)
    for video in ("v0", "v1", "v2", "v3", "new"):
        save(video, rng.normal(size=(12, 4)), "a_noise")
        save(video, np.ones((12, 1)), "shots")
    save("new", one_hot("bbbbbaaaaaaa"))
    table(*events).save("labels.csv")
    command = "classify out --labels labels.csv -o p.csv --figure f.png --save-classifier c.safetensors"
    report = json.loads(CliRunner().invoke(cli, f"{command} --json").stdout)
    assert report["accuracy"] == 1 and [one["feature"] for one in report["features"]] == ["net", "a_noise"]
    with Path("p.csv").open(newline="") as file:
        assert [row[1:4] for row in csv.reader(file)][1:] == [["0.0", "5.0", "B"], ["5.0", "12.0", "A"]]
    assert Image.open("f.png").format == "PNG"
    lines = [line.split() for line in CliRunner().invoke(cli, command).stdout.splitlines()]
    assert ["net", "100.0%", "100.0%", "50.0%"] in lines and ["B", "16", "1.000", "0", "16"] in lines
    assert CliRunner().invoke(cli, "classify out --labels labels.csv -o labels.csv").exit_code == 2
    assert read_segment_table("labels.csv") == table(*events)


@pytest.mark.parametrize("method", ["linear", "knn"])
def test_saved_classifier_applies_only_to_the_same_feature(events, method):
    classify("out", table(*events), method=method, background="none").save_classifier("c.safetensors")
    with safe_open("c.safetensors", "np") as file:
        assert json.loads(file.metadata()["video_features.classifier"])["fingerprint"]
    save("new", one_hot("aaaa----"), output="same")
    assert spans(classify("same", classifier="c.safetensors")) == [("new", 0, 4, "A")]
    for output, more, message in [
        ("model", {"feature": "other"}, "trained on net"),
        ("pool", {"settings": {"pool": "cls"}}, "pool is cls"),
        ("weights", {"weights": {"net": {"sha256": "ab"}}}, "weights of net"),
    ]:
        save("new", one_hot("aaaa"), output=output, **more)
        with pytest.raises(OutputError, match=message):
            classify(output, classifier="c.safetensors")
    Path("c.safetensors").write_bytes(Path("c.safetensors").read_bytes()[:-1])
    with pytest.raises(SettingsError, match="not a classifier"):
        classify("same", classifier="c.safetensors")


def test_one_labeled_video_trains_without_an_accuracy(events):
    result = classify("out", table(*events[:2]))
    assert result.as_json()["accuracy"] is None and "accuracy is unknown" in result.warnings[0]
    assert result.num_predicted == 3


def test_knn_limits_its_references_and_says_so(events, monkeypatch):
    monkeypatch.setattr(nearest_neighbors, "MAX_REFERENCES", 16)
    result = classify("out", table(*events), method="knn")
    assert result.accuracy == 1 and "16 evenly spaced of the 32" in result.warnings[0]
    assert len(result.classifier.parameters["vectors"]) == 16


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"labels": None}, "either labels"),
        ({"label_column": "behavior"}, "label_column"),
        ({"labels": table(("v0", 2, 6, "A"))}, "background="),
        ({"labels": table(("other", 2, 6, "A"))}, "no saved features for 1 labeled video"),
        ({"labels": table(("v0", 200, 600, "A"))}, "times are seconds"),
        ({"labels": "out"}, "one subfolder of videos per class"),
        ({"labels": "typo/"}, "typo: no such folder"),
        ({"per": "video"}, "without times"),
        ({"method": "svm"}, "linear"),
        ({"folds": 1}, "at least 2"),
        ({"smooth_seconds": float("nan")}, "at least 0"),
    ],
)
def test_invalid_arguments_are_explained(events, options, message):
    with pytest.raises(SettingsError, match=message):
        classify("out", **{"labels": table(*events), **options})


def test_missing_extra_is_named(events, monkeypatch):
    monkeypatch.setitem(sys.modules, "sklearn", None)
    with pytest.raises(SettingsError, match=r"extra, \[classify\]"):
        classify("out", table(*events))


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.downloads
def test_planted_events_are_found_in_real_videos(bikes, bigbuckbunny, carphone):
    """An inset of a man on the phone appears in excerpts of two other videos. The last excerpt has no labels."""

    def read(path, step):
        with av.open(str(path)) as container:
            return [frame.to_image().resize((224, 224)) for frame in islice(container.decode(video=0), 0, None, step)]

    street, bunny, insets = read(bikes, 7), read(bigbuckbunny, 5), iter(read(carphone, 4))
    excerpts = [
        (bunny[:12], 2, 7),
        (street[:12], 6, 11),
        (bunny[12:24], 0, 4),
        (street[12:24], 3, 8),
        (street[24:], 5, 10),
    ]
    for video, (frames, first, stop) in enumerate(excerpts):
        for frame in frames[first:stop]:
            frame.paste(next(insets).resize((112, 112)), (30 + 10 * video, 50))
        write_video(Path(f"v{video}.mp4"), map(np.asarray, frames), fps=Fraction(2))
    try:
        list(extract(".", "dinov2", model="facebook/dinov2-small", output="out", isolate=False))
    except WeightsError as error:
        if "could not be downloaded" not in str(error):
            raise
        pytest.skip(str(error))
    rows = [(f"v{video}.mp4", first / 2, stop / 2, "phone") for video, (_, first, stop) in enumerate(excerpts[:-1])]
    result = classify("out", table(*rows), background="none")
    assert spans(result) == [("v4", pytest.approx(2.5, abs=0.5), pytest.approx(5, abs=0.5), "phone")]
    assert result.accuracy > result.evaluations[0].majority_baseline


def save_noisy(names, classes, seed, output="out"):
    """Save one overlapping cluster per class, a single time step per video, and return the embeddings."""
    vectors = np.float32(one_hot(classes) + np.random.default_rng(seed).normal(0, 0.7, (len(classes), 4)))
    for name, vector in zip(names, vectors, strict=True):
        save(name, vector[None], output=output)
    return vectors


def assert_equals_scikit_learn(evaluation, training, training_classes, test, truth):
    reference = make_pipeline(StandardScaler(), LogisticRegression(max_iter=1000))
    predicted = reference.fit(training, list(training_classes)).predict(test)
    truth = list(truth)
    assert 0 < evaluation.accuracy == pytest.approx(metrics.accuracy_score(truth, predicted)) != 1
    assert evaluation.confusion_matrix == metrics.confusion_matrix(truth, predicted).tolist()
    assert list(evaluation.f1.values()) == pytest.approx(metrics.f1_score(truth, predicted, average=None))
    recall = metrics.recall_score(truth, predicted, labels=sorted(set(truth)), average="macro")
    assert evaluation.balanced_accuracy == pytest.approx(recall)


@pytest.mark.parametrize("held_out", ["test", "val", "Validation"])
def test_split_folders_train_on_one_and_evaluate_on_the_other(held_out):
    classes, truth = "abc" * 5, "aab" * 4  # c is only ever predicted
    training = save_noisy([f"data/train/{label}/v{k}" for k, label in enumerate(classes)], classes, 0)
    test = save_noisy([f"data/{held_out}/{label}/w{k}" for k, label in enumerate(truth)], truth, 1)
    save("new", one_hot("a"))
    result = classify("out", "data/", save_classifier="c.safetensors")
    assert_equals_scikit_learn(result.evaluations[0], training, classes, test, truth)
    assert (result.classifier.classes, result.folds) == (["a", "b", "c"], {})
    assert (result.num_held_out, result.num_predicted) == (12, 1)
    again = classify("out", "data/", classifier="c.safetensors")
    assert again.evaluations == result.evaluations
    assert_warnings(again.warnings, "no longer in a class folder")  # the videos were never written


def test_test_folder_is_never_trained_on_silently():
    for number, letter in enumerate("aabb"):
        save(f"data/test/{letter}/v{number}", one_hot(letter))
    with pytest.raises(SettingsError, match="only held-out videos have features"):
        classify("out", "data/")
    for letter in "ab":
        save(f"data/train/{letter}/w{letter}", one_hot(letter))
    assert "train and test are pooled" in " ".join(classify("out", ["data/test/", "data/train/"]).warnings)


def test_test_folder_is_preferred_to_validation_folder():
    for split in ("train", "val", "test"):
        for label in "ab":
            save(f"data/{split}/{label}/{split}_{label}", one_hot("a" if split == "val" else label))
    result = classify("out", "data/")
    assert (result.accuracy, result.num_held_out, result.num_predicted) == (1, 2, 2)
    assert "outside train/CLASS or test/CLASS" in result.warnings[-1]


@pytest.mark.parametrize("folders", [("train", "test"), ("train/night", "car/night")])
def test_train_may_be_a_class(folders):
    for folder, letter in zip(folders, "ab", strict=True):
        for video in range(2):
            save(f"data/{folder}/{letter}{video}", one_hot(letter))
    assert classify("out", "data/").classifier.classes == sorted(folder.partition("/")[0] for folder in folders)


def test_saved_classifier_is_evaluated_on_held_out_labels(caplog):
    classes, truth = "ab" * 6, "abc" * 4
    training = save_noisy([f"v{k}" for k in range(12)], classes, 0)
    test = save_noisy([f"w{k}" for k in range(12)], truth, 1, output="new")
    labels = table(*((f"v{k}", None, None, label) for k, label in enumerate(classes)))
    table(*((f"w{k}", None, None, label) for k, label in enumerate(truth))).save("truth.csv")
    classify("out", labels, save_classifier="c.safetensors")

    result = classify("new", "truth.csv", classifier="c.safetensors")
    assert_equals_scikit_learn(result.evaluations[0], training, classes, test, truth)
    (warning,) = result.warnings
    assert "such as 'c', can only score 0" in warning and caplog.messages.count(warning) == 1
    printed = CliRunner().invoke(cli, "classify new --labels truth.csv --classifier c.safetensors --figure f.svg")
    assert "Evaluation on 12 held-out videos" in printed.stdout and Path("f.svg").exists()
    assert caplog.messages.count(warning) == 2
    assert "trained on 12 of the 12" in classify("out", labels, classifier="c.safetensors").warnings[0]
    with pytest.raises(SettingsError, match="labels whole videos"):
        classify("new", table(("w0", 0, 1, "a")), classifier="c.safetensors")


def test_saved_classifier_keeps_its_background_class(events):
    classify("out", table(*events), background="none", save_classifier="c.safetensors")
    save("w", one_hot("--aab"), output="new")
    result = classify("new", table(("w", 2, 5, "A")), classifier="c.safetensors", predict="all", output="p.csv")
    assert result.evaluations[0].confusion_matrix == [[2, 1, 0], [0, 0, 0], [0, 0, 2]]  # A, B, none
    assert result.evaluations[0].balanced_accuracy == pytest.approx((2 / 3 + 1) / 2)
    assert read_segment_table("p.csv") == result.predictions and result.predictions


def test_training_on_validation_rows_is_reported_with_working_advice():
    for video in range(6):
        save(f"v{video}", one_hot("ab"[video % 2]))
    header = "path,label,Split\n"
    train = "v0.mp4,A,train\nv1.mp4,B,train\nv2.mp4,A,train\nv3.mp4,B,train\n"
    held_out = "v4.mp4,A,val\nv5.mp4,B,Test\n"
    Path("labels.csv").write_text(header + train + held_out)
    (warning,) = classify("out", "labels.csv").warnings
    assert "training includes 2 rows marked Test or val" in warning

    assert 'split_column="split"' in warning and "test_labels" in warning
    result = classify("out", "labels.csv", split_column="split")
    assert result.num_held_out == 1
    assert_warnings(result.warnings, "ignored 1 row whose split is not train or test, but 'val'")

    Path("labels.csv").write_text(header + train)
    Path("held_out.csv").write_text(header + held_out)
    result = classify("out", "labels.csv", test_labels="held_out.csv")
    assert result.num_held_out == 2 and not result.warnings
