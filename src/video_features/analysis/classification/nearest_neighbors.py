"""A vote of the k nearest neighbors by cosine similarity."""

from dataclasses import dataclass

import numpy as np

from ...messages import Hint, Message
from ...results.vectors import Vectors, l2_normalize, sample_evenly
from .base import Method, Parameters, Probabilities, Targets

MAX_REFERENCES = 10_000  # without a limit, time would grow with the square of the number of samples


@dataclass(frozen=True)
class NearestNeighbors(Method):
    neighbors: int = 5

    def fit(self, vectors: Vectors, targets: Targets, num_classes: int) -> Parameters:
        kept = sample_evenly(len(vectors), MAX_REFERENCES)
        return {"vectors": l2_normalize(vectors[kept]), "targets": targets[kept]}

    def predict(self, parameters: Parameters, vectors: Vectors, num_classes: int) -> Probabilities:
        from sklearn.neighbors import KNeighborsClassifier

        # Between unit vectors, the Euclidean distance ranks like the cosine, and has a faster implementation.
        model = KNeighborsClassifier(min(self.neighbors, len(parameters["targets"])), algorithm="brute")
        model.fit(parameters["vectors"], parameters["targets"])
        probabilities = np.zeros((len(vectors), num_classes))
        probabilities[:, model.classes_] = model.predict_proba(l2_normalize(vectors))
        return probabilities

    def get_warnings(self, num_samples: int) -> list[str]:
        message: str = Message(
            "knn keeps {:,} evenly spaced of the {:,} samples",
            MAX_REFERENCES,
            num_samples,
            hints=[Hint("{method} uses all", method="linear")],
        )
        return [message] if num_samples > MAX_REFERENCES else []
