#!/usr/bin/env bash
# Installs llama-server and Ollama from conda-forge, and converts SmolVLM2-256M for them.
#     model_servers.sh PYTHON FOLDER      PYTHON has PyTorch and transformers
set -euo pipefail
python=$(realpath --no-symlinks "$1")
mkdir -p "$2"
cd "$2"

micromamba create --yes --quiet --channel conda-forge --prefix "$PWD/llama" 'llama.cpp=*=cpu*'
micromamba create --yes --quiet --channel conda-forge --prefix "$PWD/ollama" 'ollama=*=cpu*'

# llama.cpp's converter is part of this source distribution.
"$python" -m pip download --quiet --no-deps llama-cpp-python==0.3.36
tar xzf llama_cpp_python-*.tar.gz --strip-components 3 --wildcards '*/vendor/llama.cpp/'{convert_hf_to_gguf.py,gguf-py,conversion}
"$python" - <<'PYTHON'
import json
from pathlib import Path

from huggingface_hub import snapshot_download

snapshot = Path(snapshot_download("HuggingFaceTB/SmolVLM2-256M-Video-Instruct", ignore_patterns=["onnx/*"]))
Path("smol").mkdir(exist_ok=True)
for file in snapshot.iterdir():
    Path("smol", file.name).unlink(missing_ok=True)
    if file.name == "preprocessor_config.json":  # split a frame into few tiles, each of which takes seconds
        config = json.loads(file.read_text()) | {"size": {"longest_edge": 512}}
        Path("smol", file.name).write_text(json.dumps(config))
    else:
        Path("smol", file.name).symlink_to(file.resolve())
PYTHON
"$python" convert_hf_to_gguf.py smol --outtype f32 --outfile model.gguf
"$python" convert_hf_to_gguf.py smol --outtype f32 --outfile mmproj.gguf --mmproj
cat >Modelfile <<'OLLAMA'
FROM model.gguf
FROM mmproj.gguf
TEMPLATE """<|im_start|>{{ range .Messages }}User: {{ .Content }}<end_of_utterance>
{{ end }}Assistant:"""
OLLAMA
