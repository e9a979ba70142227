"""`classify` with a dataset's own split and groups, and what it says about the videos that it leaves out."""

import json
import shutil
from collections import Counter
from pathlib import Path

import numpy as np
import pytest
from PIL import Image
from sklearn.linear_model import LogisticRegression
from sklearn.model_selection import StratifiedGroupKFold, cross_val_predict, cross_val_score
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

from support.media.media_files import write_video
from support.outputs.viewer_run import write_features
from support.running import check_line, extract_colour, run_in_terminal, run_line
from support.warning_lists import assert_warnings, get_warnings
from video_features import SegmentRow, SegmentTable, SettingsError, classify, read_segment_table, table

SUBJECTS = [f"s{number}" for number in range(6)]
PATHS = [f"data/{label}/{subject}_take{take}.mp4" for label in "ab" for subject in SUBJECTS for take in range(3)]
LABELS = np.array([Path(path).parent.name for path in PATHS])
GROUPS = np.array([Path(path).name[:2] for path in PATHS])
IS_TEST = np.isin(GROUPS, ["s4", "s5"])
VECTORS = np.float32(np.random.default_rng(0).normal(size=(len(PATHS), 4)) + 0.7 * (LABELS == "a")[:, None])
PROBE = make_pipeline(StandardScaler(), LogisticRegression())


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def touch(path):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_bytes(b"video")


def save(path, vectors, feature="net"):
    touch(path)
    video = Path(path).resolve()
    identity = {"size_bytes": video.stat().st_size, "modified_ns": video.stat().st_mtime_ns}
    write_features(Path("out", path).parent, video, feature, np.float32(vectors), seconds=len(vectors), **identity)


@pytest.fixture
def dataset():
    for path, vector in zip(PATHS, VECTORS, strict=True):
        save(path, [vector])


def write_table(name, selected=slice(None), **columns):
    rows = np.array([PATHS, *columns.values()]).T[selected]
    Path(name).write_text("".join(",".join(row) + "\n" for row in [["path", *columns], *rows]))
    return name


def assert_published_accuracy(accuracy):
    expected = PROBE.fit(VECTORS[~IS_TEST], LABELS[~IS_TEST]).score(VECTORS[IS_TEST], LABELS[IS_TEST])
    assert accuracy == pytest.approx(expected) and 0 < expected < 1


def test_test_labels_are_held_out(dataset):
    train, test = write_table("train.csv", ~IS_TEST, label=LABELS), write_table("test.csv", IS_TEST, label=LABELS)
    result = classify("out", train, test_labels=test, save_classifier="c.safetensors")
    assert_published_accuracy(result.accuracy)
    assert (result.num_held_out, result.folds, result.warnings) == (12, {}, ())
    assert "Held out: test.csv." in repr(result)
    assert classify("out", classifier="c.safetensors", test_labels=test).evaluations == result.evaluations
    assert_warnings(classify("out", [train, test]).warnings, 'pass it as test_labels="test.csv"')


def test_split_without_a_training_part_says_how_to_name_it(dataset):
    labels = write_table("all.csv", label=LABELS, subset=np.where(IS_TEST, "test", "validation"))
    output = check_line(f"classify out --labels {labels} --split-column subset", exit_code=2)
    assert "validation" in output and "write `train`" in output and "extract" not in output
    write_table("all.csv", label=LABELS, subset=np.where(IS_TEST, "test", "train"))
    assert_published_accuracy(classify("out", labels, split_column="subset").accuracy)


@pytest.mark.parametrize(("num_steps", "warns"), [(4, False), (2, True)])
def test_ranking_on_different_time_steps_warns(num_steps, warns):
    random = np.random.default_rng(0)
    rows = []
    for name in ("a.mp4", "b.mp4"):
        touch(name)
        video = Path(name).resolve()
        identity = {"size_bytes": video.stat().st_size, "modified_ns": video.stat().st_mtime_ns}
        for feature, count in (("net", 4), ("other", num_steps)):
            write_features(
                Path("out"), video, feature, np.float32(random.normal(size=(count, 3))), seconds=4, **identity
            )
        rows += [SegmentRow(name, 0, 2, {"label": "x"}), SegmentRow(name, 2, 4, {"label": "y"})]
    warnings = classify("out", SegmentTable(rows), folds=2).warnings
    assert_warnings(warnings, *["tested on different time steps (8 and 4)"] * warns)


def test_test_labels_may_be_a_folder_or_a_list_with_a_pattern():
    for path, vector, is_test in zip(PATHS, VECTORS, IS_TEST, strict=True):
        save(path.replace("data", "data/test" if is_test else "data/train"), [vector])
    assert_published_accuracy(classify("out", "data/train", test_labels="data/test").accuracy)
    assert_published_accuracy(classify("out", "data", test_labels="data").accuracy)
    also_in_a_table = SegmentTable([SegmentRow("a/s5_take0.mp4", columns={"label": "a"})])
    assert_published_accuracy(classify("out", ["data", also_in_a_table]).accuracy)
    assert_published_accuracy(classify("out", path_pattern="{split}/{label}/*", split_column="split").accuracy)
    assert_warnings(classify("out", path_pattern="{split}/{label}/*").warnings, "includes 12 rows marked test")
    Path("list.txt").write_text("\n".join(map(str, Path("data/test").glob("*/*"))))
    result = classify("out", test_labels="list.txt", path_pattern="{label}/*")
    assert_published_accuracy(result.accuracy)
    assert not result.warnings


def test_files_that_a_shell_expands_stay_with_their_option(dataset):
    for subject in SUBJECTS:
        write_table(f"{subject}.csv", subject == GROUPS, label=LABELS)
    options = "--test-labels s4.csv s5.csv --labels s0.csv s1.csv s2.csv s3.csv --json"
    assert_published_accuracy(json.loads(run_line(f"classify out {options}").stdout)["accuracy"])
    assert "give FOLDER before" in check_line("classify --labels s0.csv out --test-labels s4.csv s5.csv", 2)


@pytest.mark.parametrize(("train", "test"), [("train", "test"), ("Training", "TESTING"), ("train", "validation")])
def test_split_column(dataset, train, test):
    labels = write_table("all.csv", label=LABELS, part=np.where(IS_TEST, test, train))
    result = classify("out", labels, split_column="Part")
    assert_published_accuracy(result.accuracy)
    assert not result.warnings


def test_other_splits_are_counted(dataset):
    splits = np.repeat(["train", "train", "val", "dev", "test", "test"] * 2, 3)
    result = classify("out", write_table("all.csv", label=LABELS, subset=splits), split_column="subset")
    assert (len(result.classifier.training_videos), result.num_held_out) == (12, 12)
    assert_warnings(result.warnings, "ignored 12 rows whose subset is not train or test, but 'val', 'dev'")


def test_videos_and_groups_on_both_sides_are_reported(dataset):
    train = write_table("train.csv", slice(1, None), label=LABELS, subject=GROUPS)
    test = write_table("test.csv", slice(0, 3), label=LABELS, subject=GROUPS)
    result = classify("out", train, test_labels=test, group="subject")
    assert_warnings(result.warnings, "has 1 of the 1 held-out value of subject", "trained on 2 of the 3 evaluated")


@pytest.mark.parametrize(
    "options",
    [{"labels": "data", "path_pattern": "{subject}_*"}, {"path_pattern": "{label}/{subject}_take?.mp4"}],
)
def test_groups_from_paths_give_the_figures_of_scikit_learn(dataset, options):
    result = classify("out", group="subject", predict="evaluated", output="p.csv", **options)
    folds = list(StratifiedGroupKFold(5).split(VECTORS, LABELS, GROUPS))
    scores = cross_val_score(PROBE, VECTORS, LABELS, cv=folds)
    assert result.evaluations[0].fold_accuracies == pytest.approx(scores)
    assert f"{scores.min():.1%} to {scores.max():.1%}" in repr(result) and f"{scores.std():.1%}" in repr(result)
    assert "No subject is in two folds" in repr(result) and not result.warnings

    rows = sorted(read_segment_table("p.csv"), key=lambda row: row.path)
    probabilities = cross_val_predict(PROBE, VECTORS, LABELS, cv=folds, method="predict_proba")
    assert [row.label for row in rows] == ["ab"[best] for best in probabilities.argmax(axis=1)]
    assert [row.confidence for row in rows] == pytest.approx(probabilities.max(axis=1), abs=1e-3)
    assert [row.true_label for row in rows] == LABELS.tolist()
    assert all(rows[index].fold == fold for fold, (_, test) in enumerate(folds) for index in test)


def test_report_asks_for_groups(dataset):
    assert "--group keeps them in one fold" in check_line("classify out --labels data")


def test_evaluated_time_steps_are_not_smoothed_and_include_the_background():
    for name, seconds in {"train": [0, 1, 1, 0], "test": [1, 0, 1, 0]}.items():
        save(f"{name}.mp4", np.eye(2)[seconds])
    train, test = (SegmentTable([SegmentRow(name, 1, 3, {"label": "event"})]) for name in ("train", "test"))
    result = classify("out", train, test_labels=test, background="none", predict="evaluated")
    rows = [(row.start_seconds, row.label, row.true_label, row.fold) for row in result.predictions]
    expected = [(0, "event", "none"), (1, "none", "event"), (2, "event", "event"), (3, "none", "none")]
    assert rows == [(*row, None) for row in expected] and result.accuracy == 0.5


def test_videos_that_do_not_match_are_counted(dataset):
    save("data/a/other.mp4", VECTORS[:1])
    result = classify("out", "data", path_pattern="{subject}_*", group="subject")
    assert_warnings(result.warnings, f"does not match 1 video, such as {Path('data/a/other.mp4').resolve()}")
    assert sum(result.evaluations[0].support.values()) == len(PATHS)


def test_videos_without_features_and_lost_classes_are_reported(dataset):
    for path in ("data/a/new.mp4", "data/c/1.mp4", "data/c/2.mp4", "data/c/notes.txt", "data/c/._1.mp4", "data/x.mp4"):
        touch(path)
    save("data/d/1.mp4", VECTORS[:1], feature="other")
    result = classify("out", "data", feature="net")
    assert_warnings(result.warnings, "no saved features for 3 labeled videos", "net: no embeddings for 1 labeled video")
    assert_warnings(result.warnings, "all labeled videos of these classes: 'c'", "videos of these classes: 'd'")
    assert result.as_json()["missing_videos"] == 4 and "Left out: 4 labeled videos" in repr(result)


def test_held_out_videos_without_features_are_reported():
    for path, vector in zip(PATHS, VECTORS, strict=True):
        save(path.replace("data", "data/train"), [vector])
    touch("data/test/a/1.mp4")
    touch("data/test/b/2.mp4")
    assert_warnings(classify("out", "data").warnings, "the 2 videos in test/CLASS, so that split is not evaluated")
    save("data/test/a/1.mp4", VECTORS[:1])
    (warning,) = classify("out", "data").warnings
    assert "1 labeled video" in warning and "all held-out videos of these classes: 'b'" in warning


@pytest.mark.parametrize("pattern", ["*/*/", "img_%05d.jpg"])
def test_only_folders_of_frames_without_features_are_counted(installed_families, pattern):
    def write_frames(folder, gray):
        Path(folder).mkdir(parents=True)
        for number in (1, 2):
            Image.new("L", (64, 48), gray).save(f"{folder}/img_{number:05}.jpg")

    for number, label in enumerate("aabb"):
        write_frames(f"data/{label}/{number}", 50 * number)
    extract_colour("data", pattern=pattern, source_fps=1)
    write_frames("data/b/new", 255)
    assert_warnings(classify("out", "data").warnings, "no saved features for 1 labeled video")


def test_copies_share_a_fold_and_failures_with_a_pattern(installed_families):
    for number, name in enumerate(["a_1", "a_2", "b_3", "b_4"]):
        write_video(Path(f"{name}.mp4"), [np.full((48, 64, 3), 60 * number, np.uint8)] * 3)
    shutil.copy("a_1.mp4", "a_1 (copy).mp4")
    Path("c_5.mp4").write_bytes(b"not a video")
    extract_colour(sorted(Path().glob("*.mp4")))
    missing = f"1 labeled video, such as {Path('c_5.mp4').resolve()} (colour failed: "
    result = classify("out", path_pattern="{label}_*")
    assert_warnings(result.warnings, missing)
    folds = {Path(path).stem: fold for path, fold in result.folds.items()}
    assert folds["a_1"] == folds["a_1 (copy)"] != folds["a_2"]
    assert_warnings(classify("out", path_pattern="{label}_{take}[ .]*", group="take").warnings, missing)
    merged = classify("out", path_pattern="{label}_{take}[ .]*", group="take", folds=4)  # a class has three samples
    assert_warnings(merged.warnings, missing, "the 4 groups into")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"path_pattern": "{subject}_*"}, r"with \{label\} also gives labels"),
        ({"path_pattern": "{label}/*", "group": "subject"}, r"mark it as \{subject\}"),
        ({"labels": "data", "split_column": "split"}, r"mark it as \{split\}"),
        ({"path_pattern": "{label}/*.avi"}, "does not match 36 videos"),
        ({"labels": "all.csv", "path_pattern": "{label}_*"}, "its label is 'a', but path_pattern gives 's0'"),
        ({"labels": "all.csv", "split_column": "subject"}, "whose values are 's0', 's1'"),
        ({"labels": "all.csv", "split_column": "subject", "test_labels": "all.csv"}, "omit one"),
        ({"labels": "all.csv", "test_labels": "none.csv"}, "none of the labeled videos of test_labels"),
        ({"labels": "data", "test_labels": "all.csv", "output": "all.csv"}, "all.csv"),
        ({"classifier": "c.safetensors", "predict": "evaluated"}, "needs labels"),
    ],
)
def test_unusable_protocols_are_refused(dataset, options, message):
    write_table("all.csv", label=LABELS, subject=GROUPS)
    Path("none.csv").write_text("path,label\nunknown.mp4,a\n")
    with pytest.raises(SettingsError, match=message):
        classify("out", **options)


def test_test_row_without_a_label_is_not_trained_on(dataset):
    labels = np.where(np.char.endswith(PATHS, "s5_take0.mp4"), "", LABELS)
    result = classify("out", path_pattern="{label}/*", test_labels=write_table("test.csv", IS_TEST, label=labels))
    assert len(result.classifier.training_videos) == (~IS_TEST).sum()


def test_pattern_reads_the_path_of_a_listed_link(dataset):
    links = [Path("by", group, f"{number}.mp4") for number, group in enumerate(GROUPS)]
    for link, path in zip(links, PATHS, strict=True):
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(Path(path).resolve())
    table = SegmentTable(
        SegmentRow(str(link), columns={"label": label}) for link, label in zip(links, LABELS, strict=True)
    )
    assert sorted(classify("out", table, path_pattern="{subject}/*", group="subject").folds) == SUBJECTS


def test_pattern_that_misses_a_whole_split_is_refused(dataset):
    train, test = write_table("train.csv", ~IS_TEST, label=LABELS), write_table("test.csv", IS_TEST, label=LABELS)
    with pytest.raises(SettingsError, match="does not match 12 videos"):
        classify("out", train, test_labels=test, path_pattern="s[0-3]_{take}.mp4")


@pytest.mark.parametrize("suffix", [".wav", ".png"])
def test_unextracted_inputs_of_another_kind_are_counted(suffix):
    for path, vector in zip(PATHS, VECTORS, strict=True):
        save(path.replace(".mp4", suffix), [vector])
    for path in ("data/demo.mp4", f"data/c/1{suffix}", f"data/c/2{suffix}"):
        touch(path)
    assert classify("out", "data").num_missing == 2


def test_published_folds_get_a_remedy_and_their_own_accuracies(dataset):
    folds = np.array([str(13 - SUBJECTS.index(group)) for group in GROUPS])
    write_table("all.csv", label=LABELS, fold=folds)
    assert "--group fold --folds 6" in run_line("classify out --labels all.csv --split-column fold").output
    report = check_line("classify out --labels all.csv --group fold --folds 6")
    expected = ["fold  accuracy"]
    for fold in map(str, range(8, 14)):
        is_test = folds == fold
        accuracy = PROBE.fit(VECTORS[~is_test], LABELS[~is_test]).score(VECTORS[is_test], LABELS[is_test])
        expected.append(f"{fold:4}  {accuracy:.1%}")
    assert "\n".join(expected) in report
    assert expected[0] not in check_line("classify out --labels all.csv --group fold --folds 3")


def test_only_unnamed_columns_are_called_ignored(dataset, caplog):
    numbers = [group[1] for group in GROUPS]
    write_table("all.csv", Target=np.where(LABELS == "a", "0", "1"), person=numbers, take=numbers)
    classify("out", "all.csv", label_column="target", group="person")
    table("out", segments="all.csv", where='"take" > 1 and target = 0')
    assert_warnings(get_warnings(caplog), "unknown columns: take;", "unknown columns: person;")


def test_blank_test_labels_are_the_cause(dataset):
    columns = {"label": np.where(IS_TEST, "", LABELS), "split": np.where(IS_TEST, "Test", "train")}
    with pytest.raises(SettingsError, match="every row whose split is Test has an empty label"):
        classify("out", write_table("all.csv", **columns), split_column="split")
    with pytest.raises(SettingsError, match="every row of test_labels has an empty label"):
        classify("out", "all.csv", test_labels=write_table("test.csv", IS_TEST, **columns))
    assert classify("out", "all.csv").num_predicted == IS_TEST.sum()


@pytest.mark.filterwarnings("ignore:The number of unique classes")  # scikit-learn notices it too
def test_numeric_target_is_the_cause(dataset):
    write_table("all.csv", label=[f"{number / 7:.2f}" for number in range(len(PATHS))])
    assert_warnings(classify("out", "all.csv").warnings, "36 different numbers", "the accuracy is unknown")


def test_wide_matrix_gives_way_to_the_largest_confusions(dataset):
    names = np.array([label * 25 for label in LABELS])
    write_table("all.csv", label=names, split=np.where(IS_TEST, "test", "train"))
    predicted = PROBE.fit(VECTORS[~IS_TEST], names[~IS_TEST]).predict(VECTORS[IS_TEST])
    wrong = Counter(pair for pair in zip(names[IS_TEST], predicted, strict=True) if pair[0] != pair[1])
    command = "classify out --labels all.csv --split-column split"
    lines = run_in_terminal(*command.split()).lines
    printed = [line.split() for line in lines[lines.index("Largest confusions:") + 1 :] if line]
    assert printed[1:] == [[*pair, str(count)] for pair, count in wrong.most_common()]
    assert f"as {names[0]}" in check_line(command)
