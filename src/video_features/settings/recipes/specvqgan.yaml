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
  Against the features that SpecVQGAN released for four of its sample videos, with timm's copy of the trained weights.
  For the first 12 embeddings of each video, the median error is 6 to 10%, and all cosine similarities exceed 0.99.
differs: >-
  The published features were extracted from videos re-encoded at 21.5 fps; we sample the original frames. The encoder's
  output depends on its version and threads: after `ffmpeg -i VIDEO -vf fps=21.5 NEW.mp4`, the median error is 0 to 3%.
