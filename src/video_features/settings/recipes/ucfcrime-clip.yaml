about: "UCF-Crime for VadCLIP: ten-crop CLIP ViT-B/16 with stride 16."
feature: clip
clip:
  model_name: ViT-B/16
  every: 16f
  frame_step: 16
  resize: 340x256
  interpolation: torch-bilinear  # OpenCV's default, up to rounding
  crops: 10
  as_stored: true
  colours: bt601
files:
  - path: "{video}__{crop}.npy"
    array: {of: clip, crops: [4, 0, 1, 2, 3, 9, 6, 5, 8, 7], full_steps: true}
paper: https://arxiv.org/abs/2308.11681
source: >-
  https://github.com/nwpu-zxr/VadCLIP/blob/f643c9132adcc0ea2aa549568ab30c49a45f0159/list/make_gt_ucf.py, and
  https://github.com/nwpu-zxr/VadCLIP/issues/2 for the crops
compared: >-
  Against the code that loads the features: VadCLIP's UCFDataset reads the files. The code that samples the frames is
  not public.
differs: >-
  It is unknown which of the 16 frames of a step were used. We take the first; --frame-step 1 averages all of them.
  Frames after the last full step are dropped, as in the script that writes the labels. The resize filter is that of the
  authors' example.
