about: "Fréchet Video Distance: the 400 logits of TF-Hub's I3D on the first 16 frames of each video."
feature: i3d
i3d:
  streams: rgb
  checkpoint: tfhub
  logits: true
  stack_size: 16
  first_clip: true
  tail: drop
  resize: 224x224
  preprocessing: torch
  frame_step: null  # every frame
  as_stored: true
  colours: bt601
paper: https://arxiv.org/abs/1812.01717
source: https://github.com/songweige/content-debiased-fvd/blob/a1e037ab7cb087debd2221d14ae4a001ec054201/cdfvd/fvd.py
compared: >-
  Against cd-fvd 0.1.1, with synthetic weights and two sets of three clips. Embeddings match to 1e-6, and FVD to 1e-5 if
  both divide the covariance by N, as cd-fvd does; the original FVD divides by N − 1.
differs: >-
  cd-fvd's folder loaders pick a random clip and crop it to a square first; this recipe matches cd-fvd on frame arrays.
  The batch norm epsilon is 0.00001, as in cd-fvd, but 0.001 in TF-Hub's graph (--epsilon 0.001); with synthetic
  weights, this changes FVD by 2 %. Frames are resized with half-pixel centers, as in cd-fvd, but not in the original.
