about: "ActivityNet Captions for BMT: I3D RGB and flow at 25 fps with stride 64, and VGGish."
feature: [i3d, vggish]
i3d:
  extraction_fps: 25
  stack_size: 64
  step_size: 64
  flow_type: pwc
  preprocessing: ffmpeg
  tail: cycle
  as_stored: true
  colours: bt601
vggish:
  as_stored: true
files:
  - path: "i3d_25fps_stack64step64_2stream_npy/{video}_rgb.npy"
    array: i3d.rgb
  - path: "i3d_25fps_stack64step64_2stream_npy/{video}_flow.npy"
    array: i3d.flow
  - path: "vggish_npy/{video}.npy"
    array: vggish
paper: https://arxiv.org/abs/2005.08271
source: >-
  https://github.com/v-iashin/video_features/blob/662ec51caf591e76724237f0454bdf7735a8dcb1/main.py, as
  https://github.com/v-iashin/BMT/blob/a84cb61fd96ce457a0c96f4aa2e6d2a58391b426/README.md calls it
compared: >-
  Against the published code, not the released features. With synthetic weights, the embeddings of two 25 fps videos and
  one audio file match to 1e-2. That code writes frames to JPEG; given the same JPEG files, they match to 1e-5.
differs: >-
  For videos that are not 25 fps, the published code samples different frames, up to 0.1 seconds away, because it uses
  ffmpeg's -r option.
