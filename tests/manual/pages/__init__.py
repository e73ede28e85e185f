"""The generated pages of the manual. Each module's `render` returns the Markdown blocks of one page."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
TIMEOUT_S = 120
