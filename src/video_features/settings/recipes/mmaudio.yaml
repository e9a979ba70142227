about: "MMAudio and related video-to-audio models: CLIP at 8 fps and Synchformer at 25 fps, for 8 seconds."
feature: [clip, synchformer]
clip:
  model_name: ViT-H-14-378-quickgelu/dfn5b
  extraction_fps: 8
  resize: 384x384
  crop_size: 384
  interpolation: torchvision-bicubic
  normalize: true
  as_stored: true
  colours: tagged
synchformer:
  extraction_fps: 25
  interpolation: torchvision-bicubic
  tail: drop
  as_stored: true
  colours: tagged
files:
  - path: "{video}.pth"
    arrays:
      clip_features: {of: clip, rows: 64}
      sync_features: {of: synchformer, rows: 192, vectors: true}
paper: https://arxiv.org/abs/2412.15322
source: >-
  https://github.com/hkchengrex/MMAudio/blob/974010a026c731054592d8f777218bd9d85a6c24/training/extract_video_training_latents.py
compared: >-
  Against the published code, not the released features. With small models and synthetic weights, all embeddings of one
  video match MMAudio's to 1e-4. Tested separately, Synchformer matches to 1e-4.
differs: >-
  The file does not contain the audio and caption features that MMAudio's training also needs. The end of its
  training/extract_video_training_latents.py merges complete files into the memory-mapped ones that training reads.
