"""The notebook for Colab runs from top to bottom with the model and a video of the demo."""

import re
from pathlib import Path

import numpy as np
import pytest

from video_features import __version__, load
from video_features.weights.resolve import DownloadError

pytestmark = [pytest.mark.slow, pytest.mark.downloads]

NOTEBOOK = Path(__file__).parents[2] / "notebooks" / "video_features_colab.ipynb"


@pytest.mark.long
def test_the_notebook_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    import nbformat  # here, because other tests should not wait for it
    from nbclient import NotebookClient

    try:
        load("clip", device="cpu", runtime="torch")
    except DownloadError:
        pytest.skip("the Hub is unreachable")
    notebook = nbformat.read(NOTEBOOK, as_version=4)
    assert not any(cell.get("outputs") or cell.get("execution_count") for cell in notebook.cells)  # saved without them
    (install,) = (cell for cell in notebook.cells if "install" in cell.metadata.get("tags", []))
    assert f"video_features-{__version__}-py3-none-any.whl[demo]" in install.source
    notebook.cells.remove(install)
    # This cell downloads from GitHub. tests/cli/test_doctor_published.py runs its command against a local server.
    (doctor,) = (cell for cell in notebook.cells if "github" in cell.metadata.get("tags", []))
    notebook.cells.remove(doctor)
    for cell in notebook.cells:  # OpenVINO would take several seconds to convert the model
        cell.source = cell.source.replace('output="features"', 'output="features", runtime="torch"')
    monkeypatch.delenv("MPLBACKEND")  # the kernel shows figures inline
    monkeypatch.setenv("IPYTHONDIR", str(tmp_path / "ipython"))
    NotebookClient(notebook, timeout=600, resources={"metadata": {"path": str(tmp_path)}}).execute()
    embeddings = np.load(tmp_path / "features" / "clip" / "ViT-B_32" / "bikes_clip.npy")
    assert embeddings.shape == (50, 512)  # 10 s at 5 frames per second
    assert "(50, 512) float32 0 to 9.8 s" in str(notebook.cells)

    def get_displayed(code: str, media_type: str) -> list[str]:
        (cell,) = (cell for cell in notebook.cells if cell.cell_type == "code" and code in cell.source)
        return [output.data[media_type] for output in cell.outputs if media_type in output.get("data", {})]

    assert get_displayed(".run()", "text/plain")[-1].startswith("1 done, 0 skipped, 0 failed: 50 time steps")
    assert len(get_displayed("features.plot()", "image/png")) == 1
    assert len(get_displayed("plt.show()", "image/png")) == 1
    (hits,) = get_displayed("search(", "text/html")
    assert hits.count("data:image/jpeg") == 3
    assert re.search(r"1\. bikes\.mp4 0:0[789]", hits)  # the shot from 7.48 to 9.68 s
