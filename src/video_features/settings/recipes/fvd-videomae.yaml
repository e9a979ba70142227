about: "Content-debiased FVD: VideoMAE V2-g (Something-Something V2) on the first 16 frames of each video."
feature: videomae_v2
videomae_v2:
  model_name: vit_giant_patch14_224_ssv2
  stack_size: 16
  first_clip: true
  tail: drop
  frame_step: null  # every frame
  mean: 0
  std: 1
  as_stored: true
  colours: bt601
paper: https://arxiv.org/abs/2404.12391
source: https://github.com/songweige/content-debiased-fvd/blob/a1e037ab7cb087debd2221d14ae4a001ec054201/cdfvd/fvd.py
compared: >-
  Against cd-fvd 0.1.1, with synthetic weights for the small model and two sets of three clips. Embeddings match to
  1e-6, and FVD to 1e-5.
differs: >-
  cd-fvd's folder loaders pick a random clip and crop it to a square first; this recipe matches cd-fvd on frame arrays.
