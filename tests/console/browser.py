"""Tests the console in Chromium, on a cluster of two data centres with four nodes each.

- Load on another node appears in the charts, and in the rows of that member and of its keyspace.
- A keyspace has the same size in the console, in the metrics and in `keyspace list`.
- A reload, and a console that was never open, have the history.
- With a node down, the errors appear, and the picture of the ring has the proportions of its legend.
- No page shows a key or logs an error.

It needs Debian's `chromium`, and `pip install -r tests/console/requirements.txt`.
`--screenshots DIRECTORY` saves pictures. Its `console.png` is the one in `deploy/docs`.
"""

import json
import os
import random
import shutil
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "redis"))
import servers
from resp import Connection

with servers.requirements(__doc__):
    from playwright.sync_api import Browser, FloatRect, Page, expect, sync_playwright

WATCHED, LOADED, UNWATCHED, KILLED = 0, 1, 2, 6
MEMBERS = 8
# The `SELECT` indexes of the loaded keyspace, and of one whose writes need every replica.
LOADED_DATABASE, STRICT_DATABASE = 3, 4
KEY_PREFIX = "secret-key"
# With this target, a node flushes after 13 MiB.
MEMORY = "256MiB"
VALUE_BYTES = 64 * 1024
VALUES = 360
PAUSE_S = 0.05
WITHIN_S = 120
WIDTH = 1200

# The part of each colour among the points of a circle through a track.
SAMPLE_TRACK = """(track) => {
    const paths = [...track.querySelectorAll("path")];
    const radius = 5 - Number(track.querySelector("text").getAttribute("y"));
    const tones = Array.from({length: 3600}, (_, step) => {
        const angle = step * Math.PI / 1800;
        const point = new DOMPoint(radius * Math.sin(angle), radius * Math.cos(angle));
        return paths.find((path) => path.isPointInFill(point))?.getAttribute("class");
    }).filter(Boolean);
    const share = (tone) => tones.filter((other) => other === tone).length / tones.length;
    return Object.fromEntries([...new Set(tones)].map((tone) => [tone, share(tone)]));
}"""


class Console:
    """One node's console in a tab. It records the page's errors."""

    def __init__(self, browser: Browser, cluster: servers.Cluster, node: int) -> None:
        self.errors: list[str] = []
        self.page: Page = browser.new_page(viewport={"width": WIDTH, "height": 900})
        self.page.on("pageerror", lambda error: self.errors.append(str(error)))
        self.page.on("console", lambda message: self.errors.append(message.text))
        self.page.goto(f"http://127.0.0.1:{cluster.ports[node] + 1}/")
        expect(self.page.locator("#freshness")).to_have_text("Live")

    def wait_for(self, what: str, condition: Callable[[], bool]) -> None:
        servers.wait_for(what, condition, WITHIN_S)

    def row(self, table: str, name: str) -> dict[str, str]:
        """The cells of a row, by their headings."""
        headings = self.page.locator(f"#{table} thead th").all_inner_texts()
        row = self.page.locator(f"#{table} tbody tr").filter(has=self.page.locator("b", has_text=name))
        return dict(zip(headings, row.locator("td").all_inner_texts(), strict=True))

    def headline(self, card: int) -> float:
        return figure(self.page.locator("#traffic .headline").nth(card).locator("b").first.inner_text())

    def chart_points(self) -> int:
        line = self.page.locator("#traffic path").first.get_attribute("d") or ""
        return line.count("M") + line.count("L")

    def peak(self) -> float:
        caption = self.page.locator("#traffic figcaption").first.locator("span").last.inner_text()
        return figure(caption.removeprefix("peak "))

    def check_ring(self) -> dict[str, float]:
        """Compares the outer track with the legend, and returns the legend's counts by colour."""
        legend = {
            str(item.locator(".badge").get_attribute("class")).split()[1]: figure(
                item.locator("b").inner_text()
            )
            for item in self.page.locator("#ring li").all()
        }
        painted = self.page.locator("#ring g").first.evaluate(SAMPLE_TRACK)
        partitions = figure(self.page.locator("#ring h3 small").inner_text())
        for tone, count in legend.items():
            assert abs(painted.get(tone, 0) - count / partitions) < 0.005, (painted, legend)
        return legend

    def close(self) -> None:
        assert KEY_PREFIX not in self.page.content()
        assert KEY_PREFIX not in self.page.request.get(self.page.url + "console/state").text()
        assert not self.errors, self.errors
        self.page.close()


def figure(text: str) -> float:
    """The number at the start of a cell, in bytes if it is a size. 0 for a placeholder."""
    number, *rest = text.replace(",", "").split()
    units = {"KiB": 2**10, "MiB": 2**20, "GiB": 2**30, "TiB": 2**40}
    return float(number) * units.get("".join(rest[:1]), 1) if number[0].isdigit() else 0


@contextmanager
def load(cluster: servers.Cluster, database: int, pause_s: float) -> Iterator[None]:
    """Writes and reads through the gateway of one node."""
    ended = threading.Event()

    def run() -> None:
        with closing(Connection(cluster.ports[LOADED], database)) as connection:
            while not ended.wait(pause_s):
                key = f"{KEY_PREFIX}-{random.randrange(100)}"
                connection.call("SET", key, "value")
                connection.call("GET", key)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def check_members(console: Console, cluster: servers.Cluster) -> None:
    expect(console.page.locator("#cluster-scope")).to_contain_text(f"figures of {MEMBERS} members")
    version = cluster.run("--version").split()[1]
    console.wait_for(
        "every member has two samples", lambda: all("core" in row["CPU"] for row in rows(console, cluster))
    )
    for row in rows(console, cluster):
        assert row["Version"] == version, row
        assert figure(row["Memory"]) > 2**20 and figure(row["Disk"]) > 2**20, row


def rows(console: Console, cluster: servers.Cluster) -> list[dict[str, str]]:
    return [console.row("resources", name) for name in cluster.names]


def check_sizes(console: Console, cluster: servers.Cluster) -> None:
    keyspace = f"db{LOADED_DATABASE}"
    with closing(Connection(cluster.ports[LOADED], LOADED_DATABASE)) as connection:
        for number in range(VALUES):
            # A busy machine may refuse a write. The sizes below need only most of them.
            connection.call("SET", f"{KEY_PREFIX}-large-{number}", random.randbytes(VALUE_BYTES))

    def agree() -> bool:
        listed = {one["name"]: one for one in json.loads(cluster.run("keyspace", "list", "--json"))}
        size: int = listed[keyspace]["bytes"]
        exported = sum(cluster.metric(node, "anser_keyspace_bytes") for node in range(MEMBERS))
        in_tables = sum(cluster.metric(node, "anser_table_bytes") for node in range(MEMBERS))
        shown = figure(console.row("keyspaces", keyspace)["Size"])
        assert listed["default"]["bytes"] in (0, None), listed
        is_settled = listed[keyspace]["bytes_complete"] and size == exported > VALUES * VALUE_BYTES
        return is_settled and abs(shown - size) < size / 20 and abs(in_tables - size) < size / 20

    console.wait_for("the sizes agree", agree)
    assert " size=" in cluster.run("keyspace", "list")


def check_load(console: Console, cluster: servers.Cluster) -> None:
    def is_shown() -> bool:
        rates = [figure(row["Requests/s"]) for row in rows(console, cluster)]
        of_keyspace = figure(console.row("keyspaces", f"db{LOADED_DATABASE}")["Requests/s"])
        total = console.headline(0)
        is_elsewhere = rates[LOADED] > 1 and rates[WATCHED] == 0
        return is_elsewhere and abs(total - sum(rates)) <= 1 and abs(total - of_keyspace) <= 1

    console.wait_for("the load on another node is shown", is_shown)
    assert console.headline(2) > 0, "the median latency"


def check_history(console: Console, browser: Browser, cluster: servers.Cluster) -> None:
    console.wait_for("the load has ended", lambda: console.headline(0) == 0)
    points = console.chart_points()
    peak = console.peak()
    assert points >= 4 and peak > 1, (points, peak)
    console.page.reload()
    expect(console.page.locator("#freshness")).to_have_text("Live")
    assert console.chart_points() >= points and console.peak() == peak
    with closing(Console(browser, cluster, UNWATCHED)) as other:
        assert other.chart_points() >= points // 2 and other.peak() > peak / 2


def check_dead_node(console: Console, cluster: servers.Cluster) -> None:
    name = cluster.names[KILLED]
    expect(console.page.locator("#summary")).to_contain_text(f"{name} is down")
    expect(console.page.locator("#cluster-scope")).to_contain_text(f"{MEMBERS - 1} of {MEMBERS} members")
    console.wait_for("the errors are shown", lambda: console.headline(1) > 0)
    row = console.row("resources", name)
    assert (row["State"], row["CPU"], row["Memory"]) == ("dead", "–", "–"), row
    legend = console.check_ring()
    assert legend["good"] > 0 and legend["warn"] > 0, legend

    tile = console.page.locator(f'[data-member="{name}"]')
    tile.click()
    assert console.check_ring() == legend | {"good": 0}
    tile.click()
    tile.blur()
    console.page.mouse.move(0, 0)
    assert not json.loads(cluster.run("keyspace", "list", "--json"))[0]["bytes_complete"]


def check_other_clusters(console: Console) -> None:
    """Edits the document to that of a ring with many partitions, during an upgrade."""
    state = console.page.request.get(console.page.url + "console/state").json()
    cluster = state["view"]["cluster"]
    cluster |= {"partitions": 8192, "health": {"r": 7000, "u": 1191, "o": 1}}
    cluster["traffic"]["is_exchanged"] = False
    old = next(member for member in cluster["members"] if not member["is_self"])
    old |= {"release": "0.6", "usage": None}
    console.page.route("**/console/state", lambda route: route.fulfill(json=state))
    expect(console.page.locator("#cluster-scope")).to_contain_text("this node only")
    assert console.row("resources", old["name"])["Version"] == "0.6"
    console.check_ring()
    assert console.page.locator("#ring g").first.evaluate(SAMPLE_TRACK)["lost"] > 0


def save(console: Console, directory: Path | None, name: str) -> None:
    if directory:
        console.page.screenshot(path=directory / f"{name}.png", full_page=True)


def save_for_manual(console: Console, directory: Path | None) -> None:
    """Saves the top of the page, down to the members' resources."""
    if directory:
        points = console.chart_points()
        console.wait_for("the charts show the outage", lambda: console.chart_points() >= points + 4)
        bottom = console.page.locator("#resources").evaluate("(it) => it.offsetTop + it.offsetHeight + 8")
        clip: FloatRect = {"x": 0, "y": 0, "width": WIDTH, "height": bottom}
        console.page.evaluate("scrollTo(0, 0)")
        console.page.screenshot(path=directory / "console.png", full_page=True, clip=clip)


def run(browser: Browser, cluster: servers.Cluster, screenshots: Path | None) -> None:
    cluster.run("keyspace", "create", f"db{LOADED_DATABASE}")
    cluster.run("keyspace", "create", f"db{STRICT_DATABASE}", "--write", "all", "--quorum", "strict")
    for database in (LOADED_DATABASE, STRICT_DATABASE):
        cluster.wait_serving(LOADED, database)
    console = Console(browser, cluster, WATCHED)
    check_members(console, cluster)
    with load(cluster, LOADED_DATABASE, PAUSE_S):
        check_load(console, cluster)
        check_sizes(console, cluster)
        save(console, screenshots, "load")
    check_history(console, browser, cluster)
    save(console, screenshots, "reloaded")
    with load(cluster, LOADED_DATABASE, PAUSE_S), load(cluster, STRICT_DATABASE, 10 * PAUSE_S):
        cluster.kill(KILLED)
        check_dead_node(console, cluster)
        save(console, screenshots, "node-down")
        save_for_manual(console, screenshots)
    console.page.set_viewport_size({"width": 390, "height": 800})
    console.page.emulate_media(color_scheme="dark")
    assert console.page.evaluate("document.documentElement.scrollWidth") == 390, "the page fits a phone"
    save(console, screenshots, "phone")
    check_other_clusters(console)
    console.close()


def main() -> None:
    parser = servers.arguments(__doc__)
    parser.add_argument("--chromium", default=shutil.which("chromium"), help="the browser")
    parser.add_argument("--screenshots", type=Path, help="a directory for pictures of the console")
    options = parser.parse_args()
    if not options.chromium:
        parser.error("chromium is not installed")
    if options.screenshots:
        options.screenshots.mkdir(parents=True, exist_ok=True)
    os.environ["ANSER_LIMITS_MEMORY"] = MEMORY
    expect.set_options(timeout=1000 * WITHIN_S)
    with (
        servers.anser(options.anser, "--dcs", "2", "--nodes", "4", "--no-restart") as cluster,
        sync_playwright() as playwright,
        # The browser's own services must not reach the network.
        playwright.chromium.launch(
            executable_path=options.chromium,
            args=["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
        ) as browser,
    ):
        run(browser, cluster, options.screenshots)
    print("the console passed")


if __name__ == "__main__":
    main()
