"""Writes the benchmarks page and its charts: `page.py RESULTS DOCS`. See `run`."""

import json
import sys
from pathlib import Path
from statistics import median

import jinja2
import matplotlib

matplotlib.use("svg")
from matplotlib import pyplot

WORDS_MAX = 2500
LOSSES = ["0", "0.001", "0.01", "0.05"]
CITIES = {"dublin": "Dublin", "new-york": "New York", "mumbai": "Mumbai"}
SERVERS = {"control": "Control", "hearth": "Hearth", "nats": "NATS", "centrifugo": "Centrifugo"}
# The label, the load, the figure, and whether more is better.
COMPARISONS = [
    ("Acks per second, 64 senders", "acks-64", "per_s", True),
    ("Their p99, ms", "acks-64", "p99_ms", False),
    ("CPU time per ack, µs", "acks-64", "cpu_us", False),
    ("Ack with one sender, p50 ms", "acks-1", "p50_ms", False),
    ("One message to 10 receivers, p50 ms", "fanout-10", "p50_ms", False),
    ("One message to 1,000 receivers, p50 ms", "fanout-1000", "p50_ms", False),
    ("Deliveries per second, in bursts of 16 to 1,000 receivers", "bursts-1000", "per_s", True),
    ("CPU time for each of those, µs", "bursts-1000", "cpu_us", False),
    ("Memory for each further idle session, KiB", "sessions", "session_kib", False),
    ("All memory with 5,000 sessions, MiB", "sessions", "total_mib", False),
    ("Reconnection of 5,000 sessions, s", "sessions", "seconds", False),
    ("CPU time per reconnection, µs", "sessions", "cpu_us", False),
]
# Above this share of its CPU, the load generator may limit the figures in TIMES.
SATURATED = 0.9
TIMES = ["per_s", "p50_ms", "p99_ms", "seconds"]
# The same limit on the difference between a control's rounds as in `hearth bench`.
SPREAD_MAX = 0.3
# From the Okabe-Ito palette, which remains distinguishable with colour blindness.
COLOURS = ["#d55e00", "#0072b2", "#009e73"]
GREY = "#bbbbbb"

results, docs = map(Path, sys.argv[1:])


def load(name):
    return json.loads((results / f"{name}.json").read_text())


def select(rows, **fields):
    return [row for row in rows if all(row.get(key) == value for key, value in fields.items())]


def only(rows, **fields):
    [row] = select(rows, **fields)
    return row


def number(value):
    """Formats a figure with three significant digits, or with two below 10."""
    if value < 10:
        return f"{value:.2f}" if value < 1 else f"{value:.1f}"
    return f"{float(f'{value:.3g}'):,.0f}"


def percent(fraction):
    return f"{float(fraction) * 100:g} %"


def save(figure, name):
    figure.savefig(docs / "images" / f"benchmarks-{name}.svg", metadata={"Date": None, "Creator": None})


def draw_routes(report):
    rows = select(report["rows"], durability="multi-region")
    homes = list(dict.fromkeys(row["home"] for row in rows))
    figure, panels = pyplot.subplots(1, len(homes), sharex=True, sharey=True)
    for home, panel in zip(homes, panels):
        routes = select(rows, home=home)
        names = [f"{row['from']} to {row['to']}" for row in routes]
        panel.barh(names, [row["control_p50_ms"] for row in routes], color=GREY, label="Control")
        panel.plot([row["p50_ms"] for row in routes], names, "o", markersize=5, label="p50")
        panel.plot([row["p99_ms"] for row in routes], names, "|", markersize=11, label="p99")
        panel.set(title=f"Home in {home}", xlabel="Send to delivery, ms")
    panels[0].invert_yaxis()
    figure.legend(*panels[0].get_legend_handles_labels(), loc="outside lower center", ncols=3)
    save(figure, "routes")


def draw_loss(excess):
    figure, panel = pyplot.subplots(figsize=(8, 2.8))
    for offset, percentile in enumerate(["p50", "p90", "p99"], start=-1):
        positions = [n + offset * 0.27 for n in range(len(excess))]
        bars = panel.bar(positions, [row[f"{percentile}_ms"] for row in excess.values()], 0.25, label=percentile)
        panel.bar_label(bars, fmt=number)
    panel.set_xticks(range(len(excess)), map(percent, excess))
    panel.set(xlabel="Packet loss between regions", ylabel="Time above the control, ms")
    panel.margins(y=0.12)
    panel.legend()
    save(figure, "loss")


def draw_failover(cities):
    figure, panels = pyplot.subplots(1, 2, sharex=True, sharey=True)
    for panel, key, title in zip(panels, ["ack_ms", "delivery_ms"], ["Send to ack", "Send to delivery"]):
        for city, messages in cities.items():
            panel.plot([it["sent_s"] for it in messages], [it[key] for it in messages], label=city)
        panel.axvline(0, color=GREY, zorder=0)
        panel.set(title=title, xlabel="Time of the send, in seconds since the failure", yscale="log")
    panels[0].set_ylabel("ms")
    panels[0].yaxis.set_major_formatter("{x:,.0f}")
    panels[0].legend()
    save(figure, "failover")


def summarise_failover(messages):
    # A message that is sent just before the failure is affected too.
    before = [it["delivery_ms"] for it in messages if it["sent_s"] < -1]
    after = [it["delivery_ms"] for it in messages if it["sent_s"] > messages[-1]["sent_s"] - 4]
    longest = {key: max(it[key] for it in messages) for key in ["ack_ms", "delivery_ms"]}
    return {"before_ms": median(before), "after_ms": median(after), **longest}


def compare(rounds, label, name, key, is_rate):
    """Returns the cells of one row, from each server's median round."""
    sign = -1 if is_rate else 1

    def best_first(server):
        figures = [row["figures"] for row in select(rounds, load=name, server=server)]
        return sorted(figures, key=lambda it: sign * it[key])

    ranked = {server: best_first(server) for server in SERVERS}
    middle = {server: figures[len(figures) // 2] for server, figures in ranked.items()}
    rivals = [server for server in SERVERS if server != "control"]
    # A server has lost if all rounds of another one were better than its best.
    limit = min(sign * ranked[server][-1][key] for server in rivals)
    winners = [server for server in rivals if sign * ranked[server][0][key] <= limit]

    def cell(server):
        value = middle[server][key]
        text = f"**{number(value)}**" if server in winners else number(value)
        if key in TIMES and middle[server]["generator_cpu"] > SATURATED:
            text += "†"
        return text if server == "control" else f"{text} ({number(value / middle['control'][key])})"

    spread = abs(ranked["control"][0][key] - ranked["control"][-1][key]) / middle["control"][key]
    mark = " ‡" if spread > SPREAD_MAX else ""
    return {"label": label + mark, "cells": map(cell, SERVERS), "is_lost": "hearth" not in winners}


def main():
    pyplot.rcParams.update(
        {
            "axes.prop_cycle": matplotlib.cycler(color=COLOURS),
            "axes.spines.right": False,
            "axes.spines.top": False,
            "figure.constrained_layout.use": True,
            "figure.figsize": (8, 3.4),
            "font.family": "sans-serif",
            "font.size": 9,
            "legend.frameon": False,
            "svg.fonttype": "none",
            "svg.hashsalt": "hearth",
        }
    )
    reports = {name: load(name) for name in [*(f"loss-{loss}" for loss in LOSSES), "worldwide", "regions"]}
    excess = {
        loss: only(reports[f"loss-{loss}"]["summary"], what="above the control", durability="multi-region")
        for loss in LOSSES
    }
    cities = {name: load(f"failover-{city}") for city, name in CITIES.items()}
    rounds = load("peers")

    templates = jinja2.Environment(
        loader=jinja2.FileSystemLoader(Path(__file__).parent),
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
    )
    templates.filters.update(n=number, percent=percent, only=only, where=select)
    page = templates.get_template("page.md.j2").render(
        reports=reports,
        excess=excess,
        failover={city: summarise_failover(messages) for city, messages in cities.items()},
        servers=SERVERS.values(),
        versions={row["server"]: row["version"] for row in rounds},
        comparisons=[compare(rounds, *comparison) for comparison in COMPARISONS],
    )
    if len(page.split()) > WORDS_MAX:
        sys.exit(f"the page has {len(page.split())} words, but at most {WORDS_MAX} are allowed")
    draw_routes(reports["loss-0"])
    draw_loss(excess)
    draw_failover(cities)
    (docs / "benchmarks.md").write_text(page.rstrip() + "\n")


main()
