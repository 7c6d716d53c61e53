"""Which breaks the changelog announces.

A break is announced if the name of its fact stands in backticks under "Before you upgrade" of the topmost release. The
name of something that has gone altogether, such as a type or a command, announces all its parts too. A protobuf
message that has gone needs no mention: each call or field that used it is a break of its own.
"""

import re

# What comes before the name in a fact of these kinds.
_PACKAGE = r"(rpc )?lockstep\.\w+\.v\d+\."
_LEAD = {"protos": _PACKAGE, "peer-protocol": _PACKAGE, "rust": r"impl .* for |\w+ ", "go": r"\w+ "}
# Between a name and that of one of its parts.
_SEPARATORS = (".", "::", "/", " ", "[")


def names(changelog: str) -> set[str]:
    """Return what stands in backticks under "Before you upgrade" of the topmost release."""
    release = changelog.partition("\n## ")[2].partition("\n## ")[0]
    steps = release.partition("\n### Before you upgrade\n")[2].partition("\n### ")[0]
    # A fence would pair the backticks after it wrongly.
    prose = re.sub(r"```.*?```", "", steps, flags=re.DOTALL)
    return {" ".join(name.split()) for name in re.findall(r"`([^`]+)`", prose)}


def name_of(kind: str, fact: str) -> str:
    """Return the name of what a fact is about, as a user would write it."""
    if kind.endswith("commands"):
        option = re.search(r"--[\w-]+", fact)
        return option[0] if option else re.split(r" (?:argument|requires) ", fact)[0]
    if kind == "json":
        return fact.partition(": ")[0]
    fact = re.sub(f"^(?:{_LEAD.get(kind, '')})", "", fact)
    # The receiver of a method in Go.
    fact = re.sub(r"^\(\*?(\w+)\)", r"\1", fact)
    return re.split(r":? |[(<]", fact)[0]


def unannounced(kind: str, breaks: set[str], later: set[str], listed: set[str]) -> set[str]:
    """Return the breaks that the listed names leave out. `later` is the description that has made them."""
    present = {name_of(kind, fact) for fact in later}
    gone = {whole for whole in listed if not any(_is_within(name, whole) for name in present)}
    broken = {line: line.partition(": ")[2] for line in breaks}
    messages = {fact for fact in broken.values() if _LEAD.get(kind) == _PACKAGE and " " not in fact}

    def is_announced(fact: str) -> bool:
        name = name_of(kind, fact)
        is_part = any(_is_within(name, whole) for whole in gone)
        return name in listed or is_part or any(_is_within(fact, message) for message in messages)

    return {line for line, fact in broken.items() if not is_announced(fact)}


def _is_within(name: str, whole: str) -> bool:
    return name == whole or name.startswith(tuple(whole + separator for separator in _SEPARATORS))
