about: "Fréchet Audio Distance with LAION-CLAP: 10-second windows with a 1-second hop."
feature: hf_audio
hf_audio:
  model_name: laion/clap-htsat-unfused
  hop_seconds: 1
  tail: all
  as_stored: true
paper: https://arxiv.org/abs/2311.01616
source: https://github.com/microsoft/fadtk, version 1.1.0, with the model clap-laion-audio
compared: >-
  Against fadtk 1.1.0 and laion_clap 1.1.7, with synthetic weights for a small model and two sets of two 48 kHz audio
  files. Embeddings match to 5e-4, and FAD to 2e-3. Most of that comes from fadtk rounding embeddings and means to
  float16; without it, FAD matches to 1e-3.
differs: >-
  fadtk loads 630k-audioset-best.pt. An author of CLAP believes that laion/clap-htsat-unfused is a conversion of it; the
  files have not been compared. fadtk moves each sample one 16-bit step toward zero, which changes FAD by 5e-4. It
  resamples with torchaudio: for 16 kHz input, embeddings and FAD match to 4e-3.
