"""Reads the declarations of a .proto file, as java/differential/…/Schema.java prints them."""

import re

from .process import Failure

_METHOD = re.compile(r"rpc (\w+) ?\((.+?)\) ?returns ?\((.+?)\)")
_NUMBERED = re.compile(r"(?:(.+) )?(\w+) ?= ?(\d+)(?: ?\[.*\])?")


def declarations(source: str) -> dict[str, str]:
    """Messages, fields, enum values and methods by their full names."""
    found: dict[str, str] = {}
    blocks: list[tuple[str, str]] = []
    source = re.sub(r"//.*|/\*(?s:.*?)\*/", "", source)
    for text, end in re.findall(r"([^;{}]*)([;{}])", source):
        text = " ".join(text.split())
        keyword, _, rest = text.partition(" ")
        scope = ".".join(name for kind, name in blocks if kind not in ("oneof", "rpc"))
        if end == "}":
            blocks.pop()
        elif keyword == "package" or end == "{":
            blocks.append((keyword, rest))
        if method := _METHOD.fullmatch(text):
            found[f"{scope}.{method[1]}"] = f"{method[2]} returns {method[3]}"
        elif keyword == "message" and end == "{":
            found[f"{scope}.{rest}"] = "message"
        elif end != ";" or keyword in ("", "syntax", "package", "import", "option", "reserved"):
            continue
        elif not (field := _NUMBERED.fullmatch(text)):
            raise Failure(f"cannot read this declaration: {text}")
        elif field[1]:
            oneof = f"oneof {blocks[-1][1]} " if blocks[-1][0] == "oneof" else ""
            type_ = re.sub(r"\w+\.|(?<=,) ", "", field[1])
            found[f"{scope}.{field[2]}"] = f"{oneof}{type_} = {field[3]}"
        else:
            found[f"{scope}.{field[2]}"] = field[3]
    return found
