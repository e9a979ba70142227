"""Writes gray interlaced video bit by bit, because no available encoder codes fields separately."""

from collections.abc import Iterable, Sequence

SIDE = 64  # of a frame, in pixels
PER_GROUP = 8  # frames from one keyframe to the next


class Bits:
    def __init__(self) -> None:
        self._text = ""

    def put(self, *numbers: tuple[int, int]) -> Bits:
        """Add numbers, each given with its size in bits."""
        self._text += "".join(format(value, f"0{size}b") for value, size in numbers if size)
        return self

    def golomb(self, *numbers: int) -> Bits:
        for number in numbers:
            self.put((0, (number + 1).bit_length() - 1), (number + 1, (number + 1).bit_length()))
        return self

    def data(self, end: str = "") -> bytes:
        """Return the bits, then `end`, then zeros up to a whole byte."""
        text = self._text + end
        text += "0" * (-len(text) % 8)
        return int(f"1{text}", 2).to_bytes(len(text) // 8 + 1, "big")[1:]


def h264(levels: Sequence[int], *, whole: Iterable[int] = (), rate: int | None = 25) -> list[bytes]:
    """Return H.264 packets: one per field, or one per frame for the frame indices in `whole`.

    `levels` are the frames' gray levels, 4 … 250. `rate` is the frame rate to declare in the bitstream, if any.
    """
    sequence = Bits().put((77, 8), (0, 8), (30, 8)).golomb(0, 0, 2, 1).put((0, 1)).golomb(3, 1).put((0b0010, 4))
    sequence.put((rate is not None, 1))
    if rate is not None:
        sequence.put((0b00001, 5), (1, 32), (2 * rate, 32), (1, 1), (0, 4))
    picture = Bits().golomb(0, 0).put((0, 2)).golomb(0, 0, 0).put((0, 3)).golomb(0, 0, 0).put((0b100, 3))
    parameters = _nal(0x67, sequence.data("1")) + _nal(0x68, picture.data("1"))
    packets = []
    for k, level in enumerate(levels):
        for field in (None,) if k in whole else (0, 1):
            is_key = k % PER_GROUP == 0 and not field
            head = Bits().golomb(0, 7, 0).put((k % PER_GROUP, 4), (field is not None, 1))
            head.put(*[] if field is None else [(field, 1)])
            if is_key:
                head.golomb(k // PER_GROUP % 2)
            head.put((0, 2 if is_key else 1)).golomb(0, 1)
            blocks = [(head if n == 0 else Bits()).golomb(25).data() for n in range(16 if field is None else 8)]
            data = b"".join(block + bytes([level]) * 256 + b"\x80" * 128 for block in blocks) + b"\x80"
            packets.append((parameters if is_key else b"") + _nal(0x65 if is_key else 0x61, data))
    return packets


def _nal(kind: int, data: bytes) -> bytes:
    escaped = bytearray()
    for byte in data:
        if byte < 4 and escaped[-2:] == b"\0\0":
            escaped.append(3)
        escaped.append(byte)
    return b"\0\0\0\1" + bytes([kind]) + bytes(escaped)


def mpeg2(levels: Sequence[int]) -> bytes:
    """Return a 25 fps MPEG-2 video in which each frame consists of two field pictures."""
    sizes = ["100", "00", "01", "101", "110", "1110", "11110", "111110", "1111110"]  # codes for 0 to 8 bits
    data = b""
    for k, level in enumerate(levels):
        if k % PER_GROUP == 0:
            head = Bits().put((SIDE, 12), (SIDE, 12), (1, 4), (3, 4), (5000, 18), (1, 1), (100, 10), (0, 3))
            extension = Bits().put((1, 4), (0x48, 8), (0, 1), (1, 2), (0, 16), (1, 1), (0, 16))
            data += b"\0\0\1\xb3" + head.data() + b"\0\0\1\xb5" + extension.data()
            data += b"\0\0\1\xb8" + Bits().put((0, 25), (1, 1), (0, 1)).data()
        change = level - 128
        size = abs(change).bit_length()
        first = sizes[size] + (format(change if change > 0 else change + (1 << size) - 1, f"0{size}b") if size else "")
        rest = "11" + "10010" * 4 + "0010" * 2  # a block like the one before it
        for structure in (1, 2):
            data += b"\0\0\1\0" + Bits().put((k % PER_GROUP, 10), (1, 3), (0xFFFF, 16), (0, 1)).data()
            data += b"\0\0\1\xb5" + Bits().put((8, 4), (0xFFFF, 16), (0, 2), (structure, 2), (0, 11)).data()
            for row in range(SIDE // 32):
                blocks = "11" + first + "10" + "10010" * 3 + "0010" * 2 + rest * (SIDE // 16 - 1)
                data += b"\0\0\1" + bytes([row + 1]) + Bits().put((4, 5), (0, 1)).data(blocks)
    return data + b"\0\0\1\xb7"
