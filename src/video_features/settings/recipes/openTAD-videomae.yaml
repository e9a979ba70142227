about: "THUMOS-14 for OpenTAD and ActionFormer: VideoMAE V2 with stride 4."
feature: videomae_v2
videomae_v2:
  model_name: vit_giant_patch14_224
  stack_size: 16
  step_size: 4
  frame_step: null  # every frame
  mean: 0
  std: 1
  tail: drop
  as_stored: true
  colours: tagged
files:
  - path: "{video}.npy"
    array: videomae_v2
paper: https://arxiv.org/abs/2303.16727
source: https://github.com/OpenGVLab/VideoMAEv2/blob/29eab1e8a588d1b3ec0cdec7b03a86cca491b74b/extract_tad_feature.py
compared: >-
  Against the published code, not the released features. With the small model and synthetic weights, the embeddings of
  two videos match to 1e-4.
differs: >-
  There are no known differences. Like the published code, the recipe takes every frame and does not normalize it,
  although the model was trained on every fourth frame, with ImageNet's mean and std.
