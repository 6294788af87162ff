"""Converts the OpenAPI document on stdin into an exact description of this release, as JSON.

The published document is more permissive, for the sake of generated clients.
"""

import json
import sys

import yaml

# The test's user is not `app:`, so every request with this header would be forbidden.
ACTING_USER = {"$ref": "#/components/parameters/HearthUser"}


def exact(node):
    if isinstance(node, list):
        return [exact(item) for item in node if item != ACTING_USER]
    if not isinstance(node, dict):
        return node
    node = {key: exact(value) for key, value in node.items()}
    if node.get("format") == "int64":
        del node["format"]
    if node.get("maximum") == 2**63 - 1:
        node["maximum"] = 2**64 - 1
    if isinstance(node.get("pattern"), str):
        # Schemathesis silently drops a pattern that is too large for its regex engine.
        node["pattern"] = node["pattern"].replace("{0,199}", "*")
    if "x-extensible-enum" in node:
        node["enum"] = node.pop("x-extensible-enum")
    if "x-one-of" in node:
        node["oneOf"] = node.pop("x-one-of")
        for variant in node["oneOf"]:
            for name in variant.get("properties", {}):
                node["properties"].pop(name, None)
    return node


json.dump(exact(yaml.safe_load(sys.stdin)), sys.stdout)
