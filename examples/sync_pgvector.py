"""Keep PostgreSQL in step with an output folder, and search it by text. Needs psycopg, and pgvector on the server.

    python examples/sync_pgvector.py features postgresql://localhost/videos --search "a dog jumps over a fence"

The tables mirror one folder: videos that it lacks are deleted. Give each folder its own database or schema.
"""

import argparse
import sys

import numpy as np
import psycopg

from video_features import VideoFeaturesError, embed_text, open_index

SCHEMA = """
    CREATE EXTENSION IF NOT EXISTS vector;
    CREATE TABLE IF NOT EXISTS saved_videos (name text PRIMARY KEY, path text, digest text);
    CREATE TABLE IF NOT EXISTS moments (
        name text REFERENCES saved_videos ON DELETE CASCADE, start_seconds float8, end_seconds float8, embedding vector,
        step integer, PRIMARY KEY (name, step)
    )"""
SEARCH = """
    SELECT path, start_seconds, end_seconds, 1 - (embedding <=> %(query)s::vector) AS score
    FROM moments JOIN saved_videos USING (name) ORDER BY embedding <=> %(query)s::vector LIMIT 5"""


def list_outputs(folder, feature):
    """Return {name: (path, output)}. An incomplete listing raises an error, because `sync` would delete the rest."""
    index = open_index(folder, strict=True)
    if not index.features:
        sys.exit(f"Nothing was changed: {folder} has no outputs")
    if feature is None and len(index.features) == 1:
        (feature,) = index.features
    if feature not in index.features:
        sys.exit(f"Choose --feature among {index.features}")
    videos = [video for video in index.videos if feature in video.outputs]
    outputs = {to_text(video.name): (to_text(video.path), video.outputs[feature]) for video in videos}
    if len(outputs) < len(videos):
        sys.exit("Several videos have the same name: give the output folder of one run")
    return outputs


def to_text(name):
    return name.encode(errors="backslashreplace").decode()  # a file name need not be UTF-8


def sync(database, outputs):
    """Apply each video's change in one transaction, and return the number of changed videos."""
    stored = {name: (path, digest) for name, path, digest in database.execute("SELECT * FROM saved_videos")}
    changed = [name for name, (path, output) in outputs.items() if stored.get(name) != (path, output.digest)]
    removed = stored.keys() - outputs.keys()
    for name in removed:
        print(f"Deleting {name}: it has no complete output", file=sys.stderr)
        database.execute("DELETE FROM saved_videos WHERE name = %s", [name])
    for name in changed:
        path, output = outputs[name]
        if name in stored and stored[name][1] == output.digest:  # the video has only moved
            database.execute("UPDATE saved_videos SET path = %s WHERE name = %s", [path, name])
            continue
        features = output.load()
        with database.transaction(), database.cursor() as cursor:
            cursor.execute("DELETE FROM saved_videos WHERE name = %s", [name])
            cursor.execute("INSERT INTO saved_videos VALUES (%s, %s, %s)", [name, path, output.digest])
            rows = zip(features.start_seconds, features.end_seconds, features.embeddings, strict=True)
            with cursor.copy("COPY moments FROM STDIN") as copy:
                for step, (start, end, embedding) in enumerate(rows):
                    if np.isfinite(embedding).all():  # NaN means "not measured", and pgvector rejects it
                        copy.write_row([name, float(start), float(end), str(embedding.ravel().tolist()), step])
    return len(changed) + len(removed)


def search(database, output, text):
    """Return the path, start, end and cosine similarity of the best moments. `output` gives the model."""
    (query,) = embed_text(output, text)
    return database.execute(SEARCH, {"query": str(query.tolist())}).fetchall()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder")
    parser.add_argument("url")
    parser.add_argument("--feature", help="such as 'clip ViT-B/32', if the folder has several")
    parser.add_argument("--search", action="append", default=[], metavar="TEXT")
    args = parser.parse_args()
    try:
        outputs = list_outputs(args.folder, args.feature)
        with psycopg.connect(args.url, autocommit=True) as database:
            database.execute(SCHEMA)
            print(f"{sync(database, outputs)} changed, {len(outputs)} in all", file=sys.stderr)
            _, any_output = next(iter(outputs.values()))
            for text in args.search:
                for path, start, end, score in search(database, any_output, text):
                    print(f"{text}\t{path}\t{start:.2f}\t{end:.2f}\t{score:.3f}")
    except (VideoFeaturesError, OSError, psycopg.Error) as error:
        sys.exit(f"Error: {error}")
