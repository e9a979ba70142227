"""The effects that each use allows. `Effect` says what they mean.

No policy allows `Effect.DECODING`. `Comparer` still accepts any difference that leaves a video untouched.
"""

from ...settings.shared import Effect

type Policy = frozenset[Effect]

# A saved output stands in for the one that a run would compute.
REUSE: Policy = frozenset()
# Two outputs of one video hold the same features and predictions, so a reader lists only one.
DUPLICATE: Policy = frozenset({Effect.FAST, Effect.ASSUMED})
# Two outputs of one video hold the same features, so a reader may take either.
INTERCHANGE: Policy = DUPLICATE | {Effect.PREDICTIONS}
# A run adds videos to a model's folder. A recipe's files have all videos of that folder.
ADD_TO_FOLDER: Policy = frozenset({Effect.FAST, Effect.PREDICTIONS, Effect.SOURCE, Effect.REGION})
# A metric compares the distributions of two sets, so their time steps must be chosen alike.
MEASURE: Policy = ADD_TO_FOLDER | {Effect.ASSUMED, Effect.ROUNDING}
# A command combines the embeddings of several videos, also from several folders.
COMBINE: Policy = MEASURE | {Effect.STEPS}
# A model embeds a query for saved features.
EMBED_QUERY: Policy = COMBINE | {Effect.SAMPLING, Effect.SCALE}
# Embeddings come from the same layer of the same weights.
SAME_SPACE: Policy = frozenset(Effect) - {Effect.SPACE}
