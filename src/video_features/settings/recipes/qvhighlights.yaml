about: "QVHighlights, Charades-STA and TVSum for Moment-DETR and its successors: SlowFast and CLIP every 2 seconds."
feature: [slowfast, clip]
slowfast:
  model_name: slowfast_r50.pyslowfast
  preprocessing: hero
  extraction_fps: 30
  stack_size: 60
  step_size: 60
  tail: pad
  as_stored: true
  colours: bt601
clip:
  model_name: ViT-B/32
  preprocessing: hero
  extraction_fps: 0.5
  as_stored: true
  colours: bt601
files:
  - path: "slowfast_features/{video}.npz"
    arrays: {features: {of: slowfast, dtype: float16}}
  - path: "clip_features/{video}.npz"
    arrays: {features: {of: clip, dtype: float16}}
paper: https://arxiv.org/abs/2107.09609
source: https://github.com/linjieli222/HERO_Video_Feature_Extractor/tree/edcc012a655f00a18a34e12b75719e08c7e2f034
compared: >-
  Against the published code: with synthetic weights, all SlowFast and CLIP embeddings match up to float16 rounding, for
  two videos each, at 25 and 29.97 fps. Trained CLIP matches the features that UniVTG released for one video, with
  cosine similarities of at least 0.997.
differs: >-
  For CLIP, the published code samples videos shorter than 2 seconds at 2 fps, like --clip.fps 2, and videos
  up to 2.1 seconds at 1 fps. It distorts videos with a 90° display rotation. To embed the queries, run `video-features
  embed-text clip --queries highlight_val_release.jsonl --output clip_text_features`.
