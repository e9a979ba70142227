about: "ActivityNet Captions for MDVC: I3D RGB and flow at 25 fps with stride 24, and VGGish, in two HDF5 files."
feature: [i3d, vggish]
i3d:
  extraction_fps: 25
  stack_size: 24
  step_size: 24
  flow_type: pwc
  preprocessing: ffmpeg
  tail: cycle
  as_stored: true
  colours: bt601
vggish:
  as_stored: true
files:
  - path: sub_activitynet_v1-3.i3d_25fps_stack24step24_2stream.hdf5
    arrays:
      "{video}/i3d_features/rgb": i3d.rgb
      "{video}/i3d_features/flow": i3d.flow
  - path: sub_activitynet_v1-3.vggish.hdf5
    arrays:
      "{video}/vggish_features": vggish
paper: https://arxiv.org/abs/2003.07758
source: https://github.com/v-iashin/MDVC/blob/faab381459bc5ff581aa2c2e72881dd79dc7c8dc/README.md
compared: >-
  Only against the code that loads the features: MDVC's AudioVideoFeaturesDataset reads both files. Apart from the clip
  length, the settings are those of activitynet-bmt, including its JPEG compression.
differs: >-
  The published features come from a script that preceded v-iashin/video_features, and is assumed to prepare frames in
  the same way. See also activitynet-bmt.
