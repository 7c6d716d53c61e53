"""Names, types and labels of metrics."""

import re
from collections.abc import Iterator
from pathlib import Path


def of_node(source: Path, scrape: str) -> Iterator[str]:
    """Describe the metrics in answers of /metrics, and those that only a fault or a Redis would bring out."""
    sampled = set(_sampled(scrape))
    yield from sampled
    page = source / "docs/reference/metrics.md"
    code = "".join(file.read_text() for file in (source / "node/src").rglob("*.rs"))
    for name, labels in re.findall(r"^\| `(\w+?)(?:_total)?` \|([\w, ]*)\|", page.read_text(), re.MULTILINE):
        # The registry adds the prefix and the unit.
        registered = re.sub(r"^lockstep_|_(bytes|seconds)$", "", name)
        if name not in sampled and f'"{registered}"' in code:
            yield name
            yield from (f"{name} label {label}" for label in re.findall(r"\w+", labels))


def _sampled(text: str) -> Iterator[str]:
    family = ""
    for line in text.splitlines():
        if line.startswith("# TYPE "):
            _, _, family, kind = line.split()
            yield family
            yield f"{family}: {kind}"
        elif not line.startswith("#"):
            yield from (f"{family} label {label}" for label in re.findall(r'[{,](\w+)="', line))


def of_operator(source: Path) -> Iterator[str]:
    """Describe the operator's metrics from its source, because it needs a Kubernetes to produce samples."""
    code = (source / "operator/src/metrics.rs").read_text()
    (prefix,) = re.findall(r'with_prefix\("(\w+)"\)', code)
    for name, unit, field in re.findall(
        r'\.register\w*\(\s*"(\w+)",\s*".*",\s*(?:Unit::(\w+),\s*)?(\w+)\.clone\(\)', code
    ):
        metric = "_".join(filter(None, [prefix, name, unit.lower()]))
        ((labels, kind),) = re.findall(rf"^    {field}: (?:Family<(\w+), )?(\w+)", code, re.MULTILINE)
        yield f"{metric}: {kind.lower()}"
        for body in re.findall(rf"struct {labels} {{(.*?)}}", code, re.DOTALL):
            yield from (f"{metric} label {label}" for label in re.findall(r"^    (\w+):", body, re.MULTILINE))
