"""Which output of a model is saved: layers, named submodules or the last feature map, and how their tokens are pooled.

    selection.py         the settings as one value, the resulting shapes, and the combinations that are refused
    selected_streams.py  changes the streams of any extractor to return the selection
    tracing.py           finds the selected submodules and the layout of their outputs, once per model
    pooling.py           the forward pass that collects and pools them

Only the last two import PyTorch.
"""
