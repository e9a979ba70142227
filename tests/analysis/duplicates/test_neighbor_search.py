"""The approximate neighbor search finds nearly all planted copies."""

import numpy as np
import pytest

from video_features.analysis.duplicates.neighbor_search import SEARCH_ROUNDS, NeighborSearch
from video_features.results.vectors import l2_normalize

NUM_VIDEOS, NUM_STEPS, DIMENSION = 88, 250, 512
# Every 20th video is a copy of the previous one, with this cosine at each time step.
COPY_INTERVAL, COPY_COSINE = 20, 0.95


def generate_embeddings(num_topics, cosine_within_topic):
    random = np.random.default_rng(1)
    centers = l2_normalize(random.standard_normal((num_topics, DIMENSION), np.float32))
    videos = []
    for number in range(NUM_VIDEOS):
        if number % COPY_INTERVAL == 1:
            near, cosine = videos[-1], COPY_COSINE
        else:
            near, cosine = random.choice(centers, NUM_STEPS), cosine_within_topic**0.5
        noise = random.standard_normal((NUM_STEPS, DIMENSION), np.float32)
        orthogonal = l2_normalize(noise - (noise * near).sum(axis=1, keepdims=True) * near)
        videos.append(cosine * near + (1 - cosine**2) ** 0.5 * orthogonal)
    return np.concatenate(videos)


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("num_topics", "cosine_within_topic", "least_recall"),
    [(1, 0.0, 0.99), (300, 0.5, 0.99), (1, 0.8, 0.97)],
    ids=["unstructured", "topics", "narrow"],
)
def test_copies_share_a_cluster_in_some_round(num_topics, cosine_within_topic, least_recall):
    search = NeighborSearch(generate_embeddings(num_topics, cosine_within_topic))
    rows = np.arange(NUM_VIDEOS * NUM_STEPS)
    copies = rows[rows // NUM_STEPS % COPY_INTERVAL == 1]
    has_met = np.zeros(len(copies), bool)
    for _ in range(SEARCH_ROUNDS):
        labels = rows.copy()
        for cluster in search.partition(rows):
            labels[cluster] = cluster[0]
        has_met |= labels[copies] == labels[copies - NUM_STEPS]
    assert has_met.mean() >= least_recall
