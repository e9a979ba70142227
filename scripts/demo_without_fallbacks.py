"""Runs the demo, and fails if its search or CLIP's tokenizer falls back to PyTorch. Needs only the extra `demo`."""

import sys
import tempfile

from video_features.cli.main import cli
from video_features.models._text.portable_tokenizer import convert_open_clip_tokenizer, describe_tokenizer
from video_features.runtimes.fallbacks import record_fallbacks, unwrap_conversion


def check_tokenizer() -> None:
    """Raise ConversionError unless the tokens equal open_clip's. The demo skips CLIP if it cannot get the weights."""
    from open_clip.tokenizer import SimpleTokenizer

    original = SimpleTokenizer()
    unwrap_conversion(
        describe_tokenizer(lambda: convert_open_clip_tokenizer(original), lambda text: original([text]).tolist())
    )


def main() -> None:
    with record_fallbacks() as fallbacks, tempfile.TemporaryDirectory() as folder:
        try:
            cli(["demo", "-o", folder])
        except SystemExit as error:
            if error.code:
                raise
    check_tokenizer()
    if fallbacks:
        sys.exit("\n".join(["The demo fell back to PyTorch:", *fallbacks]))


if __name__ == "__main__":
    main()
