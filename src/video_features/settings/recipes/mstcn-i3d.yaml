about: "Action segmentation for MS-TCN and its successors: I3D RGB and flow of the 21 frames around each frame."
feature: i3d
i3d:
  stack_size: 21
  every: 1f
  anchor: center
  interpolation: opencv-linear
  checkpoint: deepmind
  epsilon: 0.001
  flow_type: tvl1
  frame_step: null  # every frame
  as_stored: true
  colours: bt601
files:
  - path: "features/{video}.npy"
    array: {of: [i3d.rgb, i3d.flow], transposed: true}
paper: https://arxiv.org/abs/1903.01945
source: >-
  https://github.com/ahsaniqbal/Kinetics-FeatureExtractor/blob/5de85521761d8e29fc5d2fd9251064ea6d19c3c6/extractor_lazy.py,
  which https://github.com/yabufarha/ms-tcn/issues/16 names
compared: >-
  Only against the code that loads the features: MS-TCN's BatchGenerator reads the files. The windows and the resize
  filter follow the extraction code, which needs a GPU build of OpenCV 2.4 and was not run.
differs: >-
  The published code computes TV-L1 on a GPU at the video's own size, and does not quantize it; we compute it after
  resizing, so motion has another scale unless the shorter side is 256 pixels.
