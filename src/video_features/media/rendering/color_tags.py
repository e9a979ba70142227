"""`ColorTags`: the color primaries and transfer characteristics that a frame declares."""

from typing import NamedTuple

BT709, BT2020, DCI_P3, DISPLAY_P3 = 1, 9, 11, 12  # color primaries in ITU-T H.273
WIDE_PRIMARIES = (BT2020, DCI_P3, DISPLAY_P3)  # those of SD video are so close to BT.709 that players ignore them

PQ, HLG = 16, 18  # transfer characteristics in ITU-T H.273
HDR_TRANSFERS = (PQ, HLG)
SDR_GAMMA = 2.4  # ITU-R BT.1886
# The display's gamma by transfer characteristics, except for sRGB. Logarithmic curves are left to a colorist.
SDR_GAMMAS = {**dict.fromkeys((1, 2, 6, 7, 14, 15), SDR_GAMMA), 4: 2.2, 5: 2.8, 8: 1.0, 17: 2.6}
SRGB = 13


class ColorTags(NamedTuple):
    """Color primaries and transfer characteristics as numbered in ITU-T H.273, where 2 is unspecified."""

    primaries: int = 2
    transfer: int = 2

    @property
    def is_hdr(self) -> bool:
        return self.transfer in HDR_TRANSFERS

    @property
    def is_wide_sdr(self) -> bool:
        return self.primaries in WIDE_PRIMARIES and (self.transfer in SDR_GAMMAS or self.transfer == SRGB)
