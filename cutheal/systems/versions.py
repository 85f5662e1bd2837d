"""Reads the `version=` of a system, and compares it with that of a server."""

import re
from typing import NamedTuple

Version = tuple[int, ...]

NOTATION = re.compile(r"(?:(?P<product>[a-z]{2,})(?:[ :=-]+|$))?(?:v?(?P<numbers>\d+(?:\.\d+)*))?", re.ASCII)

IMAGE_PARTS = re.compile(
    r"^\w[\w.:/-]*/(?=[a-z]+:)|@sha256:\w+$"
    r"|-(alpine|management|debian|buster|bullseye|bookworm|trixie|ubuntu|focal|jammy|noble|oracle|oraclelinux"
    r"|ubi|linux|scratch|jre|temurin)[\d.]*(-\d+)?(-r\d+)?(?=[-@]|$)"
)
"""The registry, digest and variant of an image. Another suffix, such as "-rc1", changes the server."""

PRODUCTS_OF_IMAGES = {"postgres": "postgresql", "mongo": "mongodb"}


class NamedVersion(NamedTuple):
    """What a test asks for. `product` is in lowercase, and None for the system's usual server."""

    product: str | None
    numbers: Version

    def __str__(self) -> str:
        return f"{self.product or ''} {dotted(self.numbers)}".strip()


def parse_version(given: object, highest_minor: int) -> NamedVersion:
    """Read a value such as "16", 7.4, "valkey 9" or "postgres:16-alpine".

    Raises:
        ValueError: It is no version, or a float that may have lost the 0 of a number up to `highest_minor`.
    """
    is_readable = isinstance(given, str | int | float) and not isinstance(given, bool)
    found = NOTATION.fullmatch(IMAGE_PARTS.sub("", str(given).strip().lower())) if is_readable else None
    if not found or not found[0]:
        raise ValueError(f'expected a string such as "16" or "7.4-alpine", got {given!r}')
    numbers = numbers_in(found["numbers"] or "")
    if isinstance(given, float) and numbers and 0 < 10 * numbers[1] <= highest_minor:
        raise ValueError(f'a float cannot tell {given} from {given}0; write "{given}" or "{given}0"')
    product = PRODUCTS_OF_IMAGES.get(found["product"], found["product"])
    if product == "postgresql" and numbers[2:] == (0,):  # Bitnami's tags add a number that PostgreSQL lacks.
        numbers = numbers[:2]
    return NamedVersion(product, numbers)


def begins_with(version: Version, numbers: Version) -> bool:
    """Return whether a version is one that some numbers name, as 16 names 16.4 but not 160."""
    return version[: len(numbers)] == numbers


def alternatives(numbers: Version, versions: list[Version]) -> list[Version]:
    """Return the choices at the first number that no version has: 7.2 and 7.4 for 7.3, or 7 and 8 for 9."""
    while numbers and not any(begins_with(version, numbers) for version in versions):
        numbers = numbers[:-1]
    return sorted({version[: len(numbers) + 1] for version in versions if begins_with(version, numbers)})


def dotted(version: Version) -> str:
    """Return a version as it is usually written."""
    return ".".join(map(str, version))


def numbers_in(text: str) -> Version:
    """Return the numbers in a text, by which versions are ordered."""
    return tuple(map(int, re.findall(r"\d+", text)))
