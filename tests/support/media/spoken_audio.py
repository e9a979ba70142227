"""Real speech and music from Debian's Asterisk packages, which `.ci/run` installs. Tests skip without them.

The telephone prompts are spoken by Allison Smith and June Wallack, and are CC BY-SA 3.0, as is the music from opsound.
"""

import re
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

import av
import numpy as np
import numpy.typing as npt
import pytest

from support.models.hub_models import download_or_skip

from .media_files import write_audio

Samples = npt.NDArray[np.floating]

TINY = "openai/whisper-tiny"
RATE = 16_000
SHARE = Path("/usr/share")
VOICES = {"en": "en_US_f_Allison", "fr": "fr_CA_f_June"}
PACKAGES = "asterisk-core-sounds-{en,fr}-g722 asterisk-moh-opsound-g722"
# The published texts of English prompts that have no pause inside.
TEXTS = {
    "conf-getpin": "Please enter the conference pin number.",
    "conf-onlyone": "There is currently one other participant in the conference.",
    "confbridge-invalid": "You have entered an invalid option.",
    "dir-nomore": "There are no more compatible entries in the directory.",
    "please-try-call-later": "Please try your call again later.",
    "feature-not-avail-line": "That feature is not available on this line.",
    "confbridge-removed": "You have been removed from the conference.",
    "transfer": "Please hold while I try that extension.",
    "vm-nobodyavail": "Nobody is available to take your call at the moment",
    "conf-kicked": "You have been kicked from this conference",
    "confbridge-only-participant": "You are currently the only participant in the conference.",
    "vm-starmain": "press star to return to the main menu",
    "queue-callswaiting": "Waiting to speak with a representative",
    "conf-roll-callcomplete": "Playback of the list of people attending is complete.",
}


def download_whisper_tiny() -> Path:
    """Return the folder of the published checkpoint, or skip the test."""
    return download_or_skip(TINY)


def _decode(path: Path) -> Samples:
    if not path.exists():
        pytest.skip(f"needs real speech: apt-get install {PACKAGES}")
    with av.open(str(path), format="g722") as file:
        return np.concatenate([frame.to_ndarray().ravel() for frame in file.decode()]) / 32768


@cache
def read_prompt(name: str, language: str = "en") -> Samples:
    """Return a prompt from its first to its last audible sample."""
    samples = _decode(SHARE / f"asterisk/sounds/{VOICES[language]}/{name}.g722")
    audible = np.flatnonzero(np.abs(samples) > 0.02 * np.abs(samples).max())
    return samples[audible[0] : audible[-1] + 1]


def read_music(seconds: int, title: str = "macroform-cold_day") -> Samples:
    return _decode(SHARE / f"asterisk/moh/{title}.g722")[: seconds * RATE]


def split_words(text: str) -> list[str]:
    """Return the words of a text in lowercase, without punctuation."""
    return re.findall(r"\w+", text.lower())


@dataclass
class Recording:
    """Audio under construction, with the time range of each prompt, and the words of those in `TEXTS`."""

    samples: Samples = field(default_factory=lambda: np.zeros(0, np.float32))
    words: list[str] = field(default_factory=list)
    times: list[tuple[float, float]] = field(default_factory=list)

    @property
    def seconds(self) -> float:
        return len(self.samples) / RATE

    def add(self, samples: Samples) -> Recording:
        self.samples = np.concatenate([self.samples, samples], dtype=np.float32)
        return self

    def pause(self, seconds: float) -> Recording:
        return self.add(np.zeros(round(seconds * RATE)))

    def say(self, *names: str, language: str = "en", pause: float = 0.6) -> Recording:
        for name in names:
            self.times.append((self.seconds, self.add(read_prompt(name, language)).seconds))
            self.words += split_words(TEXTS.get(name, "")) if language == "en" else []
            self.pause(pause)
        return self

    def to_pcm(self) -> npt.NDArray[np.int16]:
        """Return int16 (n, 1)."""
        return np.round(self.samples.clip(-1, 1) * 32767).astype(np.int16)[:, None]

    def write(self, path: Path) -> Path:
        return write_audio(path, self.to_pcm())
