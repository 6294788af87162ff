"""Schemathesis hooks."""

from urllib.parse import unquote

import schemathesis


def without_fractions(value):
    if isinstance(value, list):
        return [without_fractions(item) for item in value]
    if isinstance(value, dict):
        return {key: without_fractions(item) for key, item in value.items()}
    is_whole = isinstance(value, float) and value.is_integer() and abs(value) <= 2**53
    return int(value) if is_whole else value


@schemathesis.hook
def map_body(_context, body):
    """JSON Schema takes 2.0 for an integer and cannot forbid it, but the protocol does."""
    return without_fractions(body)


@schemathesis.hook
def filter_case(_context, case):
    """The schema of a device id in a URL has neither its forbidden characters nor its byte limit."""
    devices = [(it or {}).get("device_id") for it in (case.path_parameters, case.query)]
    texts = [unquote(device) for device in devices if isinstance(device, str)]
    is_valid = all(text.isprintable() and len(text.encode()) <= 128 for text in texts)
    return is_valid or case.meta.generation.mode.is_negative
