"""`ModelCard`, `Paper` and `Training`: the hand-written parts of a model family's documentation page."""

from dataclasses import dataclass


@dataclass(frozen=True, kw_only=True)
class Paper:
    """A paper or software to cite.

    Attributes:
        key: The BibTeX key.
        authors: In BibTeX form, such as "Teed, Zachary and Deng, Jia".
        venue: The title of the proceedings. Empty for software.
        url: The paper on arXiv, or the software's page.
    """

    key: str
    title: str
    authors: str
    venue: str = ""
    year: int
    url: str

    @property
    def bibtex(self) -> str:
        """The BibTeX entry. Double braces preserve the title's capitalization."""
        published = {"booktitle": self.venue} if self.venue else {}
        fields = {"title": f"{{{self.title}}}", "author": self.authors, **published, "year": self.year, "url": self.url}
        lines = [f"  {name} = {{{value}}}" for name, value in fields.items()]
        entry_type = "inproceedings" if self.venue else "misc"
        return f"@{entry_type}{{{self.key},\n" + ",\n".join(lines) + "\n}"


@dataclass(frozen=True, kw_only=True)
class Training:
    """The input that a model's weights were trained on. All texts are Markdown.

    Attributes:
        range: The values of the pixels or samples, such as "−1 to 1".
        rate: The frame rate or sample rate.
        source: Where the authors declare both.
        models: Which of the family's models this describes. By default, all.
    """

    range: str
    rate: str
    source: str
    models: str = ""


@dataclass(frozen=True, kw_only=True)
class ModelCard:
    """Facts about a model family that the documentation cannot derive from the code.

    Attributes:
        embedding: One sentence on what an embedding represents.
        papers: The papers to cite, most important first.
        shown: The models that the page describes. By default, all of them.
        shapes_are_known: False if input and output shapes depend on a checkpoint's configuration.
        step_shape: With `shapes_are_known=False`: the output shape of one time step, if all checkpoints share it.
        training: The input that the weights were trained on, which the family's defaults must give them.
        bt601_decoder: A Markdown sentence on the authors' video decoder, if that ignores the color tag.
    """

    embedding: str
    papers: tuple[Paper, ...] = ()
    shown: tuple[str, ...] = ()
    shapes_are_known: bool = True
    step_shape: tuple[int, ...] | None = None
    training: tuple[Training, ...] = ()
    bt601_decoder: str = ""
