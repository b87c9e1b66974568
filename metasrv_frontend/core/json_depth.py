"""How deeply JSON may be nested. The limit of Python itself is about 1,000 levels in 3.11, and far higher in 3.14."""

import numpy as np

SLICE = 1 << 16  # so many brackets are added up at once
_NO_STRUCTURE = bytes(set(range(256)) - set(b'"[]{}'))
_STEPS = bytes.maketrans(b'"[{]}', b"\x00\x01\x01\xff\xff")  # a quote is 0, an opening bracket 1, a closing one -1


def check_json_depth(text: bytes, depth_max: int) -> None:
    """Raise ValueError where more brackets than `depth_max` are open at once, outside of strings."""
    if text.count(b"[") + text.count(b"{") <= depth_max:
        return
    unescaped = text.replace(b"\\\\", b"").replace(b'\\"', b"")  # each quote that is left begins or ends a string
    steps = np.frombuffer(unescaped.translate(_STEPS, _NO_STRUCTURE), np.int8)
    depth, begins_in_string = 0, False
    for at in range(0, len(steps), SLICE):
        some = steps[at : at + SLICE]
        in_string = np.logical_xor.accumulate(some == 0) ^ begins_in_string
        depths = depth + np.cumsum(some * ~in_string)
        if depths.max() > depth_max:
            raise ValueError(f"JSON is nested too deeply: at most {depth_max} levels are allowed")
        depth, begins_in_string = int(depths[-1]), bool(in_string[-1])
