about: "VAS and VGGSound for SpecVQGAN: ResNet-50 at 21.5 fps, 215 embeddings for ten seconds."
feature: resnet
resnet:
  model_name: resnet50
  extraction_fps: 21.5
  as_stored: true
  colours: bt601
files:
  - path: "feature_resnet50_dim2048_21.5fps/{video}.pkl"
    array: {of: resnet, rows: 215, cycled: true}
paper: https://arxiv.org/abs/2110.08791
source: https://github.com/v-iashin/SpecVQGAN/blob/33c601d6dbb83867b8af5ad9b1613c31bafb4a40/README.md
compared: >-
  Against the published code, not the released features: v-iashin/video_features at 6e941308e8e6, branch specvqgan. With
  synthetic weights, 43 embeddings of two videos match to 1e-2.
differs: >-
  The published features were extracted from videos re-encoded at 21.5 fps; we sample the original frames.
