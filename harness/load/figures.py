"""Creates and saves matplotlib figures, for the charts of loads and benchmarks.

matplotlib is an optional dependency and slow to import, so it is imported on first use. Only its Figure API
is used, which needs no window and no global state. The same data always produces the same SVG.
"""

import re
import warnings
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from cutheal.files.own_files import replaceable
from cutheal.outcomes.errors import CuthealError

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

# ruff: noqa: PLC0415 - see above

INSTALL_COMMAND = "pip install matplotlib"

_DESCRIPTION = "Drawn by cutheal"
"""It tells an earlier chart from a file of the user's, which is not replaced."""

_DOTS_PER_INCH = 110
_WIDTH_INCHES = 9.0
_TITLE_INCHES = 0.8
_ROW_INCHES = 3.2
_BAND_COLORS = ("#d95f02", "#7570b3", "#1b9e77", "#e7298a", "#66a61e")

_CJK_FONT_FILES = re.compile(
    r"cjk|wqy|sourcehan|droidsansfallback|pingfang|hiragino|msyh|simhei", re.IGNORECASE
)
"""Matches fonts with Chinese, Japanese and Korean glyphs, which matplotlib's default font lacks."""


class ChartsUnavailable(CuthealError):
    """matplotlib is not installed. The message has the command that installs it."""


def require_charts() -> None:
    """Raise ChartsUnavailable unless charts can be rendered."""
    try:
        import matplotlib.figure  # noqa: F401
    except ImportError as error:
        raise ChartsUnavailable(f"charts need matplotlib ({error}): {INSTALL_COMMAND}") from None


def new_figure(title: str, rows: int = 1) -> tuple[Figure, list[Axes]]:
    """Return a figure and its axes, which are stacked vertically."""
    require_charts()
    from matplotlib.figure import Figure

    figure = Figure(figsize=(_WIDTH_INCHES, _TITLE_INCHES + _ROW_INCHES * rows), layout="constrained")
    figure.suptitle(title, x=0.01, ha="left", fontsize=11)
    all_axes = figure.subplots(rows, 1, squeeze=False)[:, 0]
    for axes in all_axes:
        axes.grid(visible=True, alpha=0.3)
        axes.spines[["top", "right"]].set_visible(False)
    return figure, list(all_axes)


def use_log_scale(axes: Axes) -> None:
    """Make the vertical axis logarithmic, with labels such as 20 instead of 2 x 10^1."""
    from matplotlib.ticker import LogLocator, NullFormatter, StrMethodFormatter

    axes.set_yscale("log")
    axes.yaxis.set_major_locator(LogLocator(subs=(1.0, 2.0, 5.0)))
    axes.yaxis.set_major_formatter(StrMethodFormatter("{x:g}"))
    axes.yaxis.set_minor_formatter(NullFormatter())


def add_bands(axes: Axes, bands: Iterable[tuple[str, float, float]], *, in_legend: bool = True) -> None:
    """Shade intervals of the horizontal axis, given as (label, start, end). Equal labels share a color."""
    colors: dict[str, str] = {}
    for label, start, end in bands:
        legend_label = label if in_legend and label not in colors else None
        color = colors.setdefault(label, _BAND_COLORS[len(colors) % len(_BAND_COLORS)])
        axes.axvspan(start, end, color=color, alpha=0.18, lw=0, zorder=0, label=legend_label)


def save_figure(figure: Figure, directory: Path, name: str) -> tuple[Path, Path]:
    """Write NAME.png and NAME.svg, create the directory if necessary, and return both paths."""
    from matplotlib import rc_context

    directory.mkdir(parents=True, exist_ok=True)
    png, svg = (replaceable(directory / f"{name}.{kind}", _DESCRIPTION.encode()) for kind in ("png", "svg"))
    _render_text_literally(figure)
    with rc_context({"svg.hashsalt": "cutheal", "svg.fonttype": "none"}), warnings.catch_warnings():
        warnings.filterwarnings("ignore", r"Glyph .* missing from")  # the PNG shows a box instead
        figure.savefig(png, dpi=_DOTS_PER_INCH, metadata={"Description": _DESCRIPTION})
        figure.savefig(svg, metadata={"Date": None, "Description": _DESCRIPTION})
    return png, svg


def _render_text_literally(figure: Figure) -> None:
    """Keep `$` from starting a formula, and add fallback fonts for text that is not ASCII."""
    from matplotlib.text import Text

    for text in figure.findobj(Text):
        assert isinstance(text, Text)
        text.set_parse_math(False)
        if not text.get_text().isascii():
            text.set_fontfamily(["sans-serif", *_cjk_font_families()])


@cache
def _cjk_font_families() -> tuple[str, ...]:
    """Search the disk for these fonts, because matplotlib's cached list may be out of date."""
    from matplotlib.font_manager import findSystemFonts, fontManager

    paths = [path for path in sorted(findSystemFonts()) if _CJK_FONT_FILES.search(Path(path).name)]
    for path in paths:
        fontManager.addfont(path)
    return tuple(dict.fromkeys(font.name for font in fontManager.ttflist if font.fname in paths))
