"""The page of alerts, from the rules in deploy/prometheus.

A rule's reference to the manual becomes a link, so the site's build checks its page and its heading.
"""

import os
import re
import sys
from typing import Any

import yaml

from . import ROOT, markdown

RULES = ROOT / "deploy/prometheus"
# The directory of the page.
DOCS = "deploy/docs"
TITLES = {
    "anser-alerts.yml": "Alerts of nodes",
    "anser-repository-alerts.yml": "Alerts of backup repositories",
    "anser-backup-alerts.yml": "Alerts of the Helm chart's backup files",
    "anser-issuer-alerts.yml": "Alerts of the issuer",
}
INTRODUCTION = """\
Look an alert up here by its name. [Monitoring](monitoring.md#prometheus-and-grafana) shows how to load the
rules into Prometheus. The severity `page` needs an operator now, and `ticket` can wait. Prometheus
fills in the names in braces."""
COMMENTED_RULE = re.compile(r"(?P<comment>(?:^ +#.*\n)+) +- alert: (?P<name>\w+)", re.MULTILINE)
REFERENCE = re.compile(r'(?P<path>[\w/-]+\.md)(?:#(?P<anchor>[\w-]+)|, "(?P<heading>[^"]+)")?')


def without_templates(template: str) -> str:
    """Replaces each placeholder with its name. Of a condition, the first branch remains."""
    template = re.sub(r"\{\{ else \}\}.*?\{\{ end \}\}|\{\{ with .*?\{\{ end \}\}", "", template)
    template = re.sub(r"\{\{ (if .*?|end) \}\}", "", template)
    template = re.sub(r"\{\{ \$labels\.(\w+) \}\}", r"{\1}", template)
    return re.sub(r"\{\{ \$value.*?\}\}", "{value}", template)


def link(reference: re.Match[str]) -> str:
    target = os.path.relpath(reference["path"], DOCS)
    heading = reference["heading"] or ""
    if anchor := reference["anchor"] or heading.lower().replace(" ", "-"):
        target += f"#{anchor}"
    return f"[{target}]({target})"


def describe(rule: dict[str, Any], comment: str) -> list[str]:
    summary = markdown.text(without_templates(rule["annotations"]["summary"]))
    remedy = markdown.text(without_templates(rule["annotations"]["what_to_do"]))
    delay = f"after {rule['for']}" if "for" in rule else "at once"
    blocks = [
        f"### {rule['alert']}",
        f"**Fires {delay}, with the severity `{rule['labels']['severity']}`:** {summary}.",
        REFERENCE.sub(link, remedy),
        markdown.code_block("promql", rule["expr"]),
    ]
    if comment:
        blocks.append(markdown.text(re.sub(r"^ +#", "", comment, flags=re.MULTILINE)))
    return blocks


def render() -> list[str]:
    if untitled := {file.name for file in RULES.glob("*-alerts.yml")} - TITLES.keys():
        sys.exit(f"{__file__}: add {', '.join(sorted(untitled))} to TITLES")
    blocks = ["# Alert rules", INTRODUCTION]
    for name, title in TITLES.items():
        source = (RULES / name).read_text(encoding="utf-8")
        comments = {match["name"]: match["comment"] for match in COMMENTED_RULE.finditer(source)}
        blocks += [f"## {title}", f"These rules are in [{name}](../prometheus/{name})."]
        for group in yaml.safe_load(source)["groups"]:
            for rule in group["rules"]:
                blocks += describe(rule, comments.get(rule["alert"], ""))
    return blocks
