"""Finds the page of each time point in a microscope's TIFF stack, from the description of ImageJ, OME or tifffile.

page        0   1   2   3   4   5   6   7   8   9   10  11
channel     0   1   0   1   0   1   0   1   0   1   0   1
depth       0   0   1   1   2   2   0   0   1   1   2   2
time        0   0   0   0   0   0   1   1   1   1   1   1
selected            ^                       ^                 the first channel, at the middle depth
"""

import json
import logging
import math
import re
from collections.abc import Mapping
from typing import NamedTuple
from xml.etree import ElementTree

log = logging.getLogger(__name__)

MAX_COMPOSITE_CHANNELS = 7  # as in ImageJ
IMAGEJ_SIZE_KEYS = {"C": "channels", "Z": "slices", "T": "frames"}


class _Plane(NamedTuple):
    time: int
    channel: int
    depth: int


class _Axes(NamedTuple):
    order: str  # such as "CZT", in which the channel changes fastest
    sizes: Mapping[str, int]

    @property
    def num_planes(self) -> int:
        return math.prod(self.sizes.values())

    def get_plane(self, number: int) -> _Plane:
        indices = {}
        for axis in self.order:
            number, indices[axis] = divmod(number, self.sizes[axis])
        return _Plane(indices["T"], indices["C"], indices["Z"])

    def get_number(self, indices: Mapping[str, int]) -> int:
        number = 0
        for axis in reversed(self.order):
            number = number * self.sizes[axis] + indices[axis]
        return number


def select_time_points(description: str, num_pages: int) -> list[int]:
    """Return one page number for each time point. Without a valid description, every page is a time point."""
    try:
        pages = _read_planes(description, num_pages)
    except (ElementTree.ParseError, ArithmeticError, KeyError, RecursionError, TypeError, ValueError) as error:
        log.debug("Ignoring the description of a TIFF stack: %r", error)
        pages = {}
    if not pages:
        return list(range(num_pages))
    times, channels, depths = (sorted(set(indices)) for indices in zip(*pages, strict=True))
    # Programs save a plain series of images as depths (ImageJ) or as channels (tifffile).
    if len(times) == len(depths) == 1 and len(channels) > MAX_COMPOSITE_CHANNELS:
        return [pages[plane] for plane in sorted(pages)]
    first_channel = sorted(plane for plane in pages if plane.channel == channels[0])
    if len(times) == 1:
        return [pages[plane] for plane in first_channel]
    depths = sorted({plane.depth for plane in first_channel})  # a channel may have been recorded at fewer depths
    return [pages[plane] for plane in first_channel if plane.depth == depths[len(depths) // 2]]


def find_unreadable_shape(description: str, page_values: int, num_pages: int) -> str | None:
    """Describe why the pages of an array that tifffile has saved are not its frames, or return None.

    Args:
        page_values: The number of samples in one page.
    """
    try:
        array = json.loads(description.rstrip("\0"))
        shape = [int(size) for size in array["shape"]]
        names = str(array.get("axes", "")).ljust(len(shape), "Q")  # tifffile's letter for an unknown axis
        num_planes = math.prod(shape) // page_values
    except ArithmeticError, KeyError, RecursionError, TypeError, ValueError:  # another kind of description
        return None
    if num_planes > num_pages:
        return f"a stack of {num_planes} images, of which the file lists {num_pages}"
    page_axes = [axis for axis, size in enumerate(shape) if size > 1 and math.prod(shape[: axis + 1]) <= num_planes]
    if len(page_axes) > 1 and any(names[axis] not in "CZT" for axis in page_axes):
        return f"a stack of the shape {tuple(shape)} that does not declare which axis is time"
    return None


def _read_planes(description: str, num_pages: int) -> dict[_Plane, int]:
    """Return the page number of each plane, or nothing if the description does not assign the pages."""
    if description.startswith("ImageJ="):
        return _read_imagej_planes(description, num_pages)
    if description.startswith("{"):
        return _read_tifffile_planes(description, num_pages)
    return _read_ome_planes(description, num_pages)


def _read_tifffile_planes(description: str, num_pages: int) -> dict[_Plane, int]:
    """Read the shape and the axes of the saved array, such as `{"shape": [4, 2, 32, 48], "axes": "TCYX"}`."""
    array = json.loads(description.rstrip("\0"))
    sizes = dict(zip(array["axes"], map(int, array["shape"]), strict=True))
    names = array["axes"].partition("Y")[0].replace("S", "")  # each page has the axes from Y on, and all samples
    if not set(names) <= set("CZT"):
        return {}
    unused = "".join(axis for axis in "CZT" if axis not in names)
    axes = _Axes(names[::-1] + unused, {axis: sizes[axis] if axis in names else 1 for axis in "CZT"})
    return {axes.get_plane(page): page for page in range(num_pages)} if axes.num_planes == num_pages else {}


def _read_imagej_planes(description: str, num_pages: int) -> dict[_Plane, int]:
    values = dict(re.findall(r"^(\w+)=(\S+)", description, re.MULTILINE))
    sizes = {axis: int(values.get(key, 1)) for axis, key in IMAGEJ_SIZE_KEYS.items()}
    axes = _Axes(values.get("order", "czt").upper(), sizes)
    if axes.num_planes < num_pages:  # ImageJ also ignores such sizes
        return {}
    return {axes.get_plane(page): page for page in range(num_pages)}


def _read_ome_planes(description: str, num_pages: int) -> dict[_Plane, int]:
    """Return the pages of the file's first stack. Further stacks are other positions of the stage.

    An image with one page is no stack: a loop that writes frame after frame makes an image of each.
    """
    if "<OME" not in description and ":OME" not in description:
        return {}
    if "<!ENTITY" in description:
        raise ValueError("OME-XML has no entities")
    root = ElementTree.fromstring(description.strip("\0 \r\n"))
    for pixels in root.iterfind("{*}Image/{*}Pixels"):
        sizes = {axis: int(pixels.get(f"Size{axis}", 1)) for axis in "CZT"}
        channel = pixels.find("{*}Channel")
        if channel is not None:  # the three samples of RGB share a page
            sizes["C"] = max(1, sizes["C"] // int(channel.get("SamplesPerPixel", 1)))
        axes = _Axes(pixels.get("DimensionOrder", "XYCZT").removeprefix("XY"), sizes)
        pages = {}
        for block in pixels.findall("{*}TiffData") or [ElementTree.Element("TiffData")]:
            file_id = block.findtext("{*}UUID")  # a dataset may be spread over several files
            if file_id is None or root.get("UUID") in (None, file_id.strip()):
                pages.update(_read_ome_block(block, axes, num_pages))
        if len(pages) > 1:
            return pages
    return {}


def _read_ome_block(block: ElementTree.Element, axes: _Axes, num_pages: int) -> dict[_Plane, int]:
    """Return the pages of a `TiffData` element, which assigns consecutive pages to consecutive planes."""
    first_page = max(0, int(block.get("IFD", 0)))
    first_number = axes.get_number({axis: int(block.get(f"First{axis}", 0)) for axis in "CZT"})
    count = int(block.get("PlaneCount", 1 if "IFD" in block.attrib else num_pages))
    count = min(count, num_pages - first_page, axes.num_planes - first_number)  # a recording may have been stopped
    return {axes.get_plane(first_number + k): first_page + k for k in range(count)}
