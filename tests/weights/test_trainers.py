"""Real trainers run for a step, and the manual's command gives their values. `make test-tools` installs them."""

from pathlib import Path

import pytest
import torch

from support.models.tuned_models import ARCHITECTURES, transformers
from support.warning_lists import get_warnings
from video_features import WeightsError

pytestmark = [pytest.mark.slow, pytest.mark.sample(ci=1)]
LEARNING_RATE = 0.05  # one step changes the embeddings by far more than the tolerance


@pytest.fixture(params=["videomae", "vivit", "whisper", "wav2vec2", "ast"])
def architecture(request, tmp_path, monkeypatch):
    """An architecture whose pretrained model is saved in the folder `base`."""
    monkeypatch.chdir(tmp_path)
    architecture = ARCHITECTURES[request.param]
    architecture.save("base", architecture.build(architecture.pretrained))
    return architecture


def load_classifier(architecture):
    return getattr(transformers, architecture.classifier).from_pretrained("base", num_labels=3)


def run_trainer(architecture, model, input_name):
    pytest.importorskip("accelerate")
    arguments = transformers.TrainingArguments(
        "run", max_steps=1, learning_rate=LEARNING_RATE, use_cpu=True, report_to=[], remove_unused_columns=False
    )
    examples = [{input_name: architecture.make_input()[0], "labels": 1}]
    transformers.Trainer(
        model,
        arguments,
        train_dataset=examples,
        data_collator=transformers.default_data_collator,
        processing_class=architecture.make_processor(),
    ).train()


def test_trainer(architecture, caplog):
    model = load_classifier(architecture)
    run_trainer(architecture, model, model.main_input_name)
    architecture.check(model, "run/checkpoint-1")
    architecture.check(model, "base", weights="run/checkpoint-1/model.safetensors")
    assert get_warnings(caplog) == []


def test_peft(architecture, caplog):
    peft = pytest.importorskip("peft")
    classifier = load_classifier(architecture)
    config = peft.LoraConfig(r=2, lora_alpha=32, target_modules=r".*\.(value|v_proj)", modules_to_save=["classifier"])
    model = peft.get_peft_model(classifier, config)
    run_trainer(architecture, model, classifier.main_input_name)
    with pytest.raises(WeightsError, match="merge_and_unload"):
        architecture.extract("run/checkpoint-1")
    merged = model.merge_and_unload()
    architecture.check(merged, architecture.save("merged", merged))
    assert get_warnings(caplog) == []
    with pytest.raises(AssertionError):
        architecture.check(merged, "base")


@pytest.mark.filterwarnings("ignore::FutureWarning:lightning")  # about its use of PyTorch
def test_lightning(architecture, caplog):
    lightning = pytest.importorskip("lightning")

    class Task(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.model = load_classifier(architecture).train()

        def training_step(self, batch):
            return self.model(batch, labels=torch.tensor([1])).loss

        def configure_optimizers(self):
            return torch.optim.Adam(self.parameters(), LEARNING_RATE)

    task = Task()
    trainer = lightning.Trainer(max_steps=1, accelerator="cpu", logger=False, enable_progress_bar=False)
    trainer.fit(task, torch.utils.data.DataLoader(architecture.make_input()))
    (weights,) = Path("checkpoints").glob("*.ckpt")
    architecture.check(task.model, "base", weights=weights)
    assert get_warnings(caplog) == []
