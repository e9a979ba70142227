about: "UCF-Crime and ShanghaiTech for RTFM and its successors: ten-crop I3D-ResNet50 with stride 16."
feature: i3d_resnet50
i3d_resnet50:
  model_name: baseline
  stack_size: 16
  step_size: 16
  crops: 10
  tail: pad
  frame_step: null  # every frame
  mean: 0.5
  std: 0.5
  as_stored: true
  colours: bt601
files:
  - path: "{video}_i3d.npy"
    array: {of: i3d_resnet50, crops: [0, 1, 4, 2, 3, 5, 6, 9, 7, 8]}
  - path: "{video}.npy"
    array: {of: i3d_resnet50, crops: [0, 1, 4, 2, 3, 5, 6, 9, 7, 8]}
paper: https://arxiv.org/abs/2101.10030
source: >-
  https://github.com/GowthamGottimukkala/I3D_Feature_Extraction_resnet/blob/4cd6a1d9816096335ddeee3cd1ca67a82ba65f59/extract_features.py
compared: >-
  Against a third party's script, not the released features. With synthetic weights, all ten crops of two videos match
  to 1e-4, in the same order, if that script reads frames losslessly.
differs: >-
  The script saves frames as JPEG at ffmpeg's low default quality, which moves the embeddings of a trained Inception I3D
  by 13 to 46%. We do not, because RTFM names other code for its features, and not how it stored frames. The script
  drops the frames after the last full clip. RTFM's labels count them as a step, so we fill that clip by repeating the
  last frame.
