"""A linear probe: logistic regression on standardized embeddings."""

from dataclasses import dataclass

import numpy as np

from ...results.vectors import Vectors
from .base import Method, Parameters, Probabilities, Targets

MAX_ITERATIONS = 1000


@dataclass(frozen=True)
class LinearProbe(Method):
    """With `balance`, each class has the same total weight, however few samples it has."""

    balance: bool = False

    def fit(self, vectors: Vectors, targets: Targets, num_classes: int) -> Parameters:
        """Fit a logistic regression, and return its weight (classes, D) and bias for unstandardized vectors."""
        from sklearn.linear_model import LogisticRegression
        from sklearn.preprocessing import StandardScaler

        present_classes = np.unique(targets)
        weight = np.zeros((num_classes, vectors.shape[1]))
        bias = np.full(num_classes, -np.inf)  # an absent class is never predicted
        bias[present_classes] = 0
        if len(present_classes) > 1:
            scaler = StandardScaler()
            model = LogisticRegression(max_iter=MAX_ITERATIONS, class_weight="balanced" if self.balance else None)
            model.fit(scaler.fit_transform(vectors), targets)
            # For two classes, scikit-learn fits only the second class's logit. The first logit stays 0.
            fitted = present_classes[-len(model.coef_) :]
            # Fold the standardization into the weight and the bias.
            weight[fitted] = model.coef_ / scaler.scale_
            bias[fitted] = model.intercept_ - weight[fitted] @ scaler.mean_
        return {"weight": weight, "bias": bias}

    def predict(self, parameters: Parameters, vectors: Vectors, num_classes: int) -> Probabilities:
        logits = vectors @ parameters["weight"].T + parameters["bias"]
        odds = np.exp(logits - logits.max(axis=1, keepdims=True))
        return odds / odds.sum(axis=1, keepdims=True)
