"""The text forms that saved metadata has had since its first release."""

import pytest

from video_features.outputs.stored_texts import Configuration, ContentDigest, ContentKind, WeightsName
from video_features.results.selectors import ModelLabel
from video_features.storage.paths.memory_address import MemoryAddress


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (ContentDigest(ContentKind.TABLE, "0123456789abcdef"), "table 0123456789abcdef"),
        (ContentDigest(ContentKind.FILE, "0123456789abcdef"), "file 0123456789abcdef"),
        (WeightsName("mine/head.pt"), "weights of mine/head.pt"),
        (MemoryAddress("8d3c"), "array sha256:8d3c"),
        (ModelLabel("clip", "my models/ViT-B"), "clip my models/ViT-B"),
        (ModelLabel("vggish", ""), "vggish"),
    ],
)
def test_text_form(value, text):
    assert str(value) == text
    assert type(value).parse(text) == value


@pytest.mark.parametrize("value", ["table tennis", "file 12", None, 3])
def test_other_values_are_no_digests(value):
    assert ContentDigest.parse(value) is None


def test_configuration_ends_with_the_code_digest():
    configuration = Configuration.parse("aaaa1f3a", code_digest="1f3a")
    assert str(configuration.with_code("9c2e")) == "aaaa9c2e"
    assert configuration.has_same_model("aaaa9c2e")
    assert not configuration.has_same_model("bbbb1f3a")
    assert not configuration.has_same_model("aaaabbbb1f3a")
