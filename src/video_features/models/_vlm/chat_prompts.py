"""Turns a clip and a text into the inputs of a transformers chat model, with the checkpoint's own processor."""

import logging
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
from jinja2 import TemplateError
from PIL import Image

from ...errors import SettingsError, missing_extra_message, one_line_message
from .._transformers.modeling_transformers import load_component
from .base import THOUGHTS_END, THOUGHTS_START, Clip, format_frame_time

log = logging.getLogger(__name__)

# Video processors take times as frame indices and a frame rate. At this rate, an index is a millisecond.
TICKS_PER_SECOND = 1000


class ChatPrompter:
    """Builds the inputs for one user message: the frames, and then a text."""

    def __init__(self, folder: Path) -> None:
        try:
            self._processor = load_component("AutoProcessor", folder)
        except ImportError as error:
            if "num2words" in str(error):
                raise SettingsError(missing_extra_message("SmolVLM's processor", "transformers")) from error
            raise SettingsError(f"{folder}: its processor needs another package ({one_line_message(error)})") from error
        self.tokenizer: Any = getattr(self._processor, "tokenizer", self._processor)
        template = getattr(self._processor, "chat_template", None)
        self._has_template = bool(template) and hasattr(self._processor, "image_processor")
        self._template_options = {"enable_thinking": False} if "enable_thinking" in str(template) else {}
        self._video_processor = getattr(self._processor, "video_processor", None)
        if self._video_processor is not None and not self.accepts("video"):
            self._video_processor = None

    def accepts(self, kind: str) -> bool:
        """Return whether the chat template has a place for an "image" or a "video". It may skip one silently."""
        if not self._has_template:
            return False
        text = {"type": "text", "text": "Describe this."}
        try:
            return self._render([{"type": kind}, text]) != self._render([text])
        except (TemplateError, TypeError) as error:  # a template for plain text adds the list of parts to a string
            log.debug("The chat template refuses the kind %s: %s", kind, error)
            return False

    def build_inputs(self, clip: Clip, text: str) -> Any:
        """Return the model's keyword arguments, as tensors on the CPU with a batch size of 1."""
        # Qwen's video processors merge consecutive frames, and may refuse a single frame.
        min_frames = getattr(self._video_processor, "temporal_patch_size", 1)
        content: list[dict[str, str]] = []
        if self._video_processor is not None and len(clip.frames) >= min_frames:
            content.append({"type": "video"})
            media = self._describe_video(clip)
        else:
            for seconds in clip.seconds:
                content += [{"type": "text", "text": format_frame_time(seconds)}, {"type": "image"}]
            media = {"images": [list(clip.frames)]}
        prompt = self._render([*content, {"type": "text", "text": text}])
        if self.tokenizer.bos_token and prompt.startswith(self.tokenizer.bos_token):
            media["add_special_tokens"] = False  # the template has added the token already
        return self._processor(text=[prompt], **media, return_tensors="pt")

    def split_endings(self, token_ids: list[int], texts: Sequence[str]) -> list[list[int]] | None:
        """Given the tokens of the prompt with the first text, return how the prompt would end with each text.

        An ending starts after the last special token before the text. Tokenizers never merge across such a token, so
        all prompts agree up to there. Returns None if the prompt cannot be split in this way.

            … <end of frame> | Is it dark? <end of turn> Assistant:
            … <end of frame> | Is there a dog? <end of turn> Assistant:
        """
        special = self.tokenizer.added_tokens_decoder
        for position in reversed(range(len(token_ids))):
            if token_ids[position] not in special:
                continue
            tail = self.tokenizer.decode(token_ids[position:], clean_up_tokenization_spaces=False)
            if texts[0] in tail:
                tails = [self._encode(tail.replace(texts[0], text, 1)) for text in texts]
                return [tokens[1:] for tokens in tails] if tails[0] == token_ids[position:] else None
        return None

    def find_word_tokens(self, word: str) -> list[int]:
        """Return the single tokens that spell a word, with or without a capital letter and a leading space."""
        found = set()
        for spelling in (word, word.capitalize()):
            for tokens in (self._encode(spelling), self._encode(f" {spelling}")):
                if len(tokens) == 1:
                    found.add(tokens[0])
            found.add(self.tokenizer.convert_tokens_to_ids(spelling))  # SentencePiece adds a space when it encodes
        return sorted(found - {None, self.tokenizer.unk_token_id})

    def list_control_tokens(self) -> list[str]:
        """Return the strings that the tokenizer does not read as plain text, such as `<image>`."""
        tokens = [token.content for token in self.tokenizer.added_tokens_decoder.values() if token.special]
        return [*tokens, *getattr(self._processor, "all_special_multimodal_tokens", ())]

    def _encode(self, text: str) -> list[int]:
        return list(self.tokenizer.encode(text, add_special_tokens=False))

    def _render(self, content: list[dict[str, str]]) -> str:
        chat = [{"role": "user", "content": content}]
        prompt: str = self._processor.apply_chat_template(chat, add_generation_prompt=True, **self._template_options)
        if prompt.rstrip().endswith(THOUGHTS_START):  # the template of a model that always thinks
            prompt += f"\n{THOUGHTS_END}\n\n"
        return prompt

    def _describe_video(self, clip: Clip) -> dict[str, Any]:
        """Return the processor's arguments for frames that are already sampled."""
        size = clip.frames[0].size  # the frame size may change within a file, but not within the model's video
        video = np.stack([np.asarray(frame.resize(size, Image.Resampling.BICUBIC)) for frame in clip.frames])
        metadata = {
            "fps": TICKS_PER_SECOND,
            "frames_indices": [round(TICKS_PER_SECOND * seconds) for seconds in clip.seconds],
            # Rounded, because a processor may truncate a duration of 1.9999999 s to whole seconds.
            "duration": round(clip.duration, 6),
            "total_num_frames": max(1, round(TICKS_PER_SECOND * clip.duration)),
        }
        arguments = {"videos": [[video]], "video_metadata": [[metadata]], "do_sample_frames": False}
        if getattr(self._video_processor, "cap_pixels_per_frame", False) is None:
            arguments["cap_pixels_per_frame"] = False  # `max_side` limits the frames; without a choice, Qwen3-VL warns
        return arguments
