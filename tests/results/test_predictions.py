"""Predictions as text."""

from video_features.results import ClassScore, Prediction, format_predictions


def predict(second: int, **probabilities: float) -> Prediction:
    return Prediction(
        second, second + 1, tuple(ClassScore(label, 0.0, found) for label, found in probabilities.items())
    )


def test_consecutive_steps_with_the_same_top_class_share_a_line() -> None:
    predictions = [
        predict(0, dog=0.5, cat=0.25, cow=0.125),
        predict(1, dog=0.75, cow=0.125, cat=0.05),
        predict(2, cat=0.5, dog=0.25),
    ]
    assert list(format_predictions([*predictions, predict(3, dog=1.0)])) == [
        "0.00–2.00 s  0.62 dog · 0.15 cat · 0.12 cow  (2 time steps)",
        "2.00–3.00 s  0.50 cat · 0.25 dog",
        "3.00–4.00 s  1.00 dog",
    ]
    assert list(format_predictions([predict(0, dog=0.5, cat=0.25), predict(1, dog=0.5, cow=0.25)])) == [
        "0.00–2.00 s  0.50 dog  (2 time steps)"
    ]
