"""The standard Middlebury color coding of optical flow.

The colors are those of torchvision's `flow_to_image`, but the scale is fixed. Scaling each frame to its own peak would
draw the noise of a still scene in full color.

Baker et al., A Database and Evaluation Methodology for Optical Flow, 2007: https://vision.middlebury.edu/flow/
"""

import numpy as np
import numpy.typing as npt

# Each color, and the number of steps to the next color. The steps follow how many shades the eye can distinguish.
WHEEL_COLORS = (
    ((255, 0, 0), 15),
    ((255, 255, 0), 6),
    ((0, 255, 0), 4),
    ((0, 255, 255), 11),
    ((0, 0, 255), 13),
    ((255, 0, 255), 6),
)
FULL_SCALE_SHARE = 1 / 40  # of the longer side: at 25 fps, an object at this speed crosses the frame in 1.6 s
MIN_FULL_SCALE_PIXELS = 5.0  # a model's noise does not shrink with the frame


def _make_color_wheel() -> npt.NDArray[np.float32]:
    """Return the (55, 3) colors around the wheel, from 0 to 255."""
    ramps = []
    for index, (start, steps) in enumerate(WHEEL_COLORS):
        end = WHEEL_COLORS[(index + 1) % len(WHEEL_COLORS)][0]
        rise = np.floor(255 * np.arange(steps, dtype=np.float32) / steps)[:, None]
        ramps.append(start + np.sign(np.subtract(end, start)) * rise)
    return np.concatenate(ramps).astype(np.float32)


COLOR_WHEEL = _make_color_wheel()


def compute_full_scale(height: int, width: int) -> float:
    """Return the magnitude, in pixels, from which flow of this size is drawn in full color."""
    return max(MIN_FULL_SCALE_PIXELS, FULL_SCALE_SHARE * max(height, width))


def flow_to_image(flow: npt.NDArray[np.floating]) -> npt.NDArray[np.uint8]:
    """Render (2, H, W) flow as (H, W, 3) RGB: hue is the direction, and saturation the magnitude up to full scale."""
    flow = flow.astype(np.float32)
    flow = flow / _flow_magnitude(flow).clip(min=compute_full_scale(*flow.shape[1:]))
    x, y = flow
    position = (np.arctan2(-y, -x) / np.float32(np.pi) + 1) / 2 * (len(COLOR_WHEEL) - 1)
    index = np.floor(position).astype(np.intp)
    weight = (position - index)[..., None].astype(np.float32)
    color = (1 - weight) * (COLOR_WHEEL[index] / 255) + weight * (COLOR_WHEEL[(index + 1) % len(COLOR_WHEEL)] / 255)
    color = 1 - _flow_magnitude(flow)[..., None] * (1 - color)
    # Rounding can push a magnitude above 1, and thus a color below 0.
    return np.floor(255 * color).clip(0, 255).astype(np.uint8)


def draw_flow_key(radius: int) -> npt.NDArray[np.uint8]:
    """Return the color wheel as (2 radius, 2 radius, 4) RGBA. Its center is no motion, and its rim full scale."""
    steps = (np.arange(2 * radius, dtype=np.float32) - radius + 0.5) / radius
    flow = np.stack(np.meshgrid(steps, steps))  # x, y
    alpha = np.where(_flow_magnitude(flow) > 1, 0, 255).astype(np.uint8)
    return np.dstack([flow_to_image(flow * compute_full_scale(2 * radius, 2 * radius)), alpha])


def _flow_magnitude(flow: npt.NDArray[np.float32]) -> npt.NDArray[np.float32]:
    return np.sqrt(np.square(flow).sum(axis=0))
