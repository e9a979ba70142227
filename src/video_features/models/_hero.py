"""Preprocessing of HERO_Video_Feature_Extractor, which produced the features of QVHighlights, Charades-STA and TVSum.

HERO (https://github.com/linjieli222/HERO_Video_Feature_Extractor at edcc012a655f) resizes and center-crops frames with
the ffmpeg command (`clip/video_loader.py`, `slowfast/extract_feature/video_loader.py`). To match it bit for bit, a
family sets `ModelFacts.decoded_side`, which makes FFmpeg resize frames during decoding. Images and arrays are
resized with PIL's bicubic filter, the closest match.
"""

HERO = "hero"
