about: "Fréchet Audio Distance: VGGish before its last ReLU, one embedding per 0.96 seconds."
feature: vggish
vggish:
  before_relu: true
  hop_seconds: 0.96
  as_stored: true
paper: https://arxiv.org/abs/1812.08466
source: https://github.com/microsoft/fadtk, version 1.1.0, with the model vggish
compared: >-
  Against fadtk 1.1.0, with synthetic weights and two sets of two 16 kHz audio files. Embeddings match to 5e-4, because
  fadtk rounds them to float16, and FAD to 1e-4.
differs: >-
  fadtk resamples with torchaudio: for 48 kHz input, embeddings match to 1e-3, and FAD to 4e-4. It pads audio that is
  shorter than a second; here, audio below 0.975 seconds yields no embedding. Google's original FAD uses a 0.5-second
  hop, and raises the volume.
