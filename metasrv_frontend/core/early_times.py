"""Times long ago, of which the casts of Arrow make other times without a word."""

from typing import Any

import pyarrow as pa
import pyarrow.compute

from groundwork.core.table import TIME_UNITS_NS

pc: Any = pyarrow.compute  # whose types do not know all that it takes


def cut_to(times: Any, unit: str) -> Any:
    """Without what is finer than this unit of Arrow. A cast cuts towards 1970, which makes an earlier time later."""
    step = TIME_UNITS_NS[f"timestamp_{unit}"] // TIME_UNITS_NS[f"timestamp_{times.type.unit}"]
    if step <= 1:
        return times
    numbers = times.cast(pa.int64())
    cut = pc.divide(numbers, step)
    is_later = pc.greater(pc.multiply(cut, step), numbers)
    return pc.subtract(cut, is_later.cast(pa.int64())).cast(pa.timestamp(unit, times.type.tz))
