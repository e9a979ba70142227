"""Slow caption: `caption` with a pause before each token, for which it adds a byte to the file `tokens`."""

import time
from pathlib import Path
from typing import Any

from video_features.models import caption

TOKEN_SECONDS = 0.1


def pause(*_: object) -> None:
    with Path("tokens").open("ab") as file:
        file.write(b".")
    time.sleep(TOKEN_SECONDS)


class SlowCaption(caption.Caption):
    name = "slow_caption"

    def build_model(self, checkpoint: Path) -> Any:
        chat_model: Any = super().build_model(checkpoint)
        chat_model.model.lm_head.register_forward_pre_hook(pause)
        return chat_model
