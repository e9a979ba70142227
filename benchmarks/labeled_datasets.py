"""Compares the accuracy that `classify` reports on two public datasets with that of a plain scikit-learn script.

    git clone https://github.com/seymanurakti/fight-detection-surv-dataset FOLDER/fight
    git clone https://github.com/Jakobovski/free-spoken-digit-dataset FOLDER/fsdd
    python benchmarks/labeled_datasets.py FOLDER

The features and the tables are kept in FOLDER. Exits with an error if any two accuracies differ.
"""

import argparse
import json
import os
import re
import shlex
from pathlib import Path

import numpy as np
import pandas as pd
from harness import VIDEO_FEATURES, print_table, run
from sklearn.linear_model import LogisticRegression
from sklearn.model_selection import StratifiedGroupKFold, cross_val_predict
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

EXTRACTIONS = {
    "fight_features": "resnet18.a1_in1k fight/fight fight/noFight --fps 2 --runtime torch",
    "fsdd_features": "facebook/wav2vec2-base-960h fsdd/recordings --layer 2 --per video --runtime torch",
}
# The dataset, the protocol, the options of `classify`, and the column that the plain script splits or groups by.
CASES = [
    ("fight", "folds by clip", "--labels fight", "path"),
    ("fight", "folds by recording", "--labels fight.csv --group recording", "recording"),
    ("fight", "every fifth recording held out", "--labels fight_train.csv --test-labels fight_test.csv", "split"),
    ("fsdd", "the published split", "--labels fsdd.csv --split-column split", "split"),
    ("fsdd", "the published split", "--path-pattern '{label}_*' --test-labels fsdd_test.csv", "split"),
    ("fsdd", "folds by clip", "--path-pattern '{label}_*'", "path"),
    ("fsdd", "folds by speaker", "--path-pattern '{label}_{speaker}_*' --group speaker", "speaker"),
]


def list_fights() -> pd.DataFrame:
    """videos.txt lists the clips below the URL of their recording, and two ranges of clips from other datasets."""
    recordings = {f"nofi{number:03}": "CamNet" if number < 76 else "Synopsis" for number in range(62, 92)}
    url = ""
    for line in Path("fight/videos.txt").read_text(encoding="utf-8").splitlines():
        if line.startswith("http"):
            url = line.strip()
        elif re.match(r"(no)?fi\d+:", line):
            recordings[line.partition(":")[0]] = url.rpartition("=")[2]
    paths = sorted(Path("fight").glob("*/*.mp4"))
    rows = [(str(path), path.parent.name, recordings.get(path.stem, path.stem)) for path in paths]
    table = pd.DataFrame(rows, columns=["path", "label", "recording"])
    held_out = sorted(set(table.recording))[::5]
    return table.assign(split=np.where(table.recording.isin(held_out), "test", "train"))


def list_digits() -> pd.DataFrame:
    """Files are named DIGIT_SPEAKER_TAKE.wav. The dataset's README holds out the takes 0 to 4."""
    rows = [(str(path), *path.stem.split("_")) for path in sorted(Path("fsdd/recordings").glob("*.wav"))]
    table = pd.DataFrame(rows, columns=["path", "label", "speaker", "take"])
    return table.assign(split=np.where(table["take"].astype(int) < 5, "test", "train")).drop(columns="take")


def compute_plain_accuracy(table: pd.DataFrame, features: Path, column: str) -> float:
    """Evaluate a linear probe on each clip's mean embedding, without this package."""
    files = {file.stem: file for file in features.rglob("*.npy")}
    feature = "timm" if features.name == "fight_features" else "hf_audio"
    vectors = np.stack([np.load(files[f"{Path(path).stem}_{feature}"]).mean(axis=0) for path in table.path])
    labels = table.label.to_numpy(str)
    probe = make_pipeline(StandardScaler(), LogisticRegression(max_iter=1000))
    if column == "split":
        is_test = (table.split == "test").to_numpy()
        return float(probe.fit(vectors[~is_test], labels[~is_test]).score(vectors[is_test], labels[is_test]))
    predicted = cross_val_predict(probe, vectors, labels, groups=table[column], cv=StratifiedGroupKFold(5))
    return float(np.mean(predicted == labels))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, help="the folder with the two repositories")
    os.chdir(parser.parse_args().folder)
    for output, arguments in EXTRACTIONS.items():
        run([*VIDEO_FEATURES, "extract", *arguments.split(), "-o", output])
    tables = {"fight": list_fights(), "fsdd": list_digits()}
    for name, table in tables.items():
        table.drop(columns="split" if name == "fight" else []).to_csv(f"{name}.csv", index=False)
        for split, rows in table.groupby("split"):
            rows[["path", "label"]].to_csv(f"{name}_{split}.csv", index=False)

    results = []
    for name, protocol, options, column in CASES:
        features = Path(f"{name}_features")
        report = json.loads(run([*VIDEO_FEATURES, "classify", features, *shlex.split(options), "--json"]).stdout)
        accuracies = report["accuracy"], compute_plain_accuracy(tables[name], features, column)
        folds = report["fold_accuracies"]
        spread = f"{min(folds):.1%} to {max(folds):.1%}" if folds else "–"
        results.append([name, protocol, f"`{options}`", *(f"{value:.2%}" for value in accuracies), spread])
    print_table(["dataset", "protocol", "options", "`classify`", "scikit-learn", "folds"], results, "scikit-learn")
    if any(row[3] != row[4] for row in results):
        raise SystemExit("the accuracies differ")


if __name__ == "__main__":
    main()
