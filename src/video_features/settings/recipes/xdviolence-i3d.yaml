about: "XD-Violence: five-crop I3D RGB at 24 fps with stride 16, and time-aligned VGGish."
feature: [i3d, vggish]
i3d:
  streams: rgb
  extraction_fps: 24
  stack_size: 16
  step_size: 16
  crops: 5
  tail: drop
  as_stored: true
  colours: bt601
vggish:
  hop_seconds: 2/3
  as_stored: true
files:
  - path: "i3d-features/RGB/{video}__{crop}.npy"
    array: {of: i3d.rgb, crops: [4, 0, 1, 2, 3]}
  - path: "vggish-features/{video}__vggish.npy"
    array: vggish
paper: https://arxiv.org/abs/2007.04687
source: https://github.com/Roc-Ng/XDVioDet/blob/f846d8cfc454943ec165bd2489b71e7dc0a1064d/README.md
compared: >-
  Against the paper and the code that loads the features; the extraction code is not public. The files, crop order and
  numbers of time steps are tested.
differs: >-
  The frame size before cropping, the resize filter and whether frames were saved as JPEG are unknown. To also compute
  optical flow, add --i3d.streams null; it is not written to the benchmark's files.
