about: "THUMOS-14 for ActionFormer, OpenTAD and their successors: I3D RGB and flow with stride 4."
feature: i3d
i3d:
  stack_size: 16
  step_size: 4
  resize: 340x256
  interpolation: opencv-linear
  preprocessing: dense_flow
  epsilon: 0.001
  flow_type: tvl1
  frame_step: null  # every frame
  tail: drop
  as_stored: true
  colours: bt601
files:
  - path: "{video}.npy"
    array: [i3d.rgb, i3d.flow]
paper: https://arxiv.org/abs/2202.07925
source: >-
  https://github.com/Finspire13/pytorch-i3d-feature-extraction/blob/d7f54526eba56def9cb8ad254908fb61ad62b68e/extract_features.py,
  which https://github.com/happyharrycn/actionformer_release/issues/5 names
compared: >-
  Against the published code, not the released features, on JPEG files that OpenCV wrote as dense_flow does. With
  synthetic weights, the RGB features of one video and the flow features of another match to 1e-4.
differs: >-
  The published code reads RGB and flow images of undocumented origin. Their names and size match
  https://github.com/yjxiong/dense_flow, which we follow. It computes TV-L1 on a GPU and we on the CPU, with small
  differences. It writes no image for a video's first frame, so the published RGB features may be one frame later than
  ours.
