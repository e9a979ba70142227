"""What a user's model may call or hold. With 0.4.0 on PYTHONPATH, this script prints the digests that it saved."""

import json

import video_features
from video_features.extraction import Stream
from video_features.models.custom.object_digest import hash_object
from video_features.settings import setting
from video_features.weights import Weights, load_state_dict_strict, read_checkpoint

NAMES = """classify compare convert cut embed_text extract find_duplicates iter_features load load_features open_index
open_video plan push search status table"""


def compute_function_digests():
    functions = [getattr(video_features, name) for name in NAMES.split()]
    functions += [Stream.changed, setting, load_state_dict_strict, read_checkpoint]
    return {function.__qualname__: hash_object(function)[:8] for function in functions}


def compute_extractor_digest():
    return hash_object(video_features.load("quality", device="cpu"))[:8]


def compute_stream_digest():
    stream = Stream(key="a", model="a", weights=Weights(), build_model=len, embedding_shape=(1,), preprocess=abs)
    return hash_object(stream)[:8]


if __name__ == "__main__":
    print(json.dumps([compute_function_digests(), compute_extractor_digest(), compute_stream_digest()], indent=4))
