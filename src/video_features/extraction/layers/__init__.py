"""Which output of a model is saved: layers, named submodules or the last feature map, and how their tokens are pooled.

    selection.py         the settings as one value, the resulting shapes, and the combinations that are refused
    selected_streams.py  changes the streams of any extractor to return the selection
    tracing.py           the passes of the probe that find the selected tensors and their layout
    final_pooling.py     which tensor is the last feature map
    positions.py         where a token lies in the frame
    token_pooling.py     the forward pass that collects and pools the tensors

`selection.py` and `selected_streams.py` do not import PyTorch.
"""
