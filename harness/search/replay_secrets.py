"""Keeps the secrets that a replay needs, such as the values of options, in the private part of a bundle.

The files that describe a replay have each such string masked. One private file maps the masked strings to the
real ones, so a user can still edit and copy the others.
"""

import json
from pathlib import Path

import msgspec

from cutheal.files import bundle_files
from cutheal.files.text_files import UnreadableFile, read_json_text
from cutheal.output import masking

SECRETS_FILE = f"{bundle_files.PRIVATE}/replay-secrets.json"


class ReplaySecrets:
    """The secrets of one bundle. There are none if only its published part is here.

    Raises:
        UnreadableFile: The private file is damaged.
    """

    def __init__(self, bundle: Path) -> None:
        self._bundle = bundle
        self._real: dict[str, str] = {}
        self.used: list[str] = []
        """The masked strings that `hide` has returned."""
        path = bundle / SECRETS_FILE
        try:
            if path.exists():
                self._real = msgspec.convert(json.loads(read_json_text(path)), dict[str, str])
        except (msgspec.ValidationError, PermissionError) as error:
            raise UnreadableFile(f"{path}: {error}") from None
        self._stored = dict(self._real)

    def __contains__(self, shown: str) -> bool:
        return shown in self._real

    def hide[T](self, data: T) -> T:
        """Return JSON data with its strings masked, and remember what they were."""
        return masking.masked_data(data, self._hide)

    def restore[T](self, data: T) -> T:
        """Return JSON data with the real strings, whose secrets this process masks from now on."""
        for shown, real in self._real.items():
            before, after = shown.partition(masking.MASK)[0], shown.rpartition(masking.MASK)[2]
            masking.learn(real.removeprefix(before).removesuffix(after))
        return masking.masked_data(data, lambda text: self._real.get(text, text))

    def save(self) -> None:
        """Write the private file, if `hide` has added to it."""
        if self._real != self._stored:
            bundle_files.write_text(self._bundle, SECRETS_FILE, json.dumps(self._real, indent=2) + "\n")

    def _hide(self, text: str) -> str:
        shown = next((shown for shown, real in self._real.items() if real == text), None)
        if shown is None:
            shown = masking.masked_argument(text) if text.startswith("-") else masking.masked(text)
            if shown == text:
                return text
            if shown in self._real:  # An option may be given twice.
                shown = shown.replace(masking.MASK, masking.pseudonym(len(self._real) + 1), 1)
            self._real[shown] = text
        self.used.append(shown)
        return shown
