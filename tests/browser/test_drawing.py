"""The page draws clusters of many sizes and shapes from fake state."""

from __future__ import annotations

import random
from collections.abc import Iterator
from itertools import combinations

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.browser.fake_states import CpuMeter, State, cluster, draw, server
from tests.support.hosts.promises import check_speed

pytestmark = pytest.mark.long

GROUP = {"Name": "g", "State": "ONLINE", "IsSinglePrimary": True}


def random_tree(seed: int, size: int) -> list[State]:
    rng = random.Random(seed)
    servers = [server("db1")]
    for number in range(2, size + 1):
        source = servers[rng.randrange(min(len(servers), 12))]["Name"]
        brief = "Lags" if rng.random() < 0.2 else ""
        servers.append(server(f"db{number}", source, Brief=brief, DataCenter=rng.choice(["fra1", "ams1"])))
    return servers


def channel(source: str) -> State:
    return {"Name": f"from {source}", "SourceKey": {"Hostname": source, "Port": 3306}}


SHAPES: dict[str, list[State]] = {
    "one": [server("db1")],
    "thirty": random_tree(1, 30),
    "two hundred": random_tree(2, 200),
    "co-masters": [server("db1", "db2"), server("db2", "db1"), server("db3", "db1"), server("db4", "db2")],
    "ring": [server("db1", "db3"), server("db2", "db1"), server("db3", "db2"), server("db4", "db2")],
    "group": [
        *(server(f"db{n}", Group=GROUP | {"Role": "PRIMARY" if n == 1 else "SECONDARY"}) for n in (1, 2, 3)),
        server("db4", "db2"),
    ],
    "left behind": [server("db1"), server("db2", "db1"), server("db3", Role="old master", Tone="left")],
    "several sources": [
        server("db1"),
        server("db2", "db1"),
        server("db3", "db1", Channels=[channel("db1"), channel("db2")]),
    ],
}  # fmt: skip


@pytest.fixture(scope="module")
def page(browser: Browser) -> Iterator[Page]:
    """Yield a cluster page whose servers the tests replace."""
    page = draw(browser, "cluster/orders", [cluster("orders")], [server("db1")])
    yield page
    page.close()


SHOW = "const { tree } = store.get(); store.set({ tree: { ...tree, servers } }, true); "


@pytest.mark.parametrize("shape", SHAPES)
def test_no_card_covers_another(page: Page, shape: str) -> None:
    servers = SHAPES[shape]
    page.evaluate(f"servers => {{ {SHOW} }}", servers)
    expect(page.locator(".group dd").nth(1)).to_be_visible()
    page.wait_for_function("count => store.get().tree.servers.length === count", arg=len(servers))
    cards = page.locator(".card")
    expect(cards.last).to_be_visible()
    page.wait_for_timeout(600)  # wait for the cards' animation
    boxes = cards.evaluate_all("all => all.map(one => one.getBoundingClientRect().toJSON())")
    stacked = sum(int(text.split()[0]) - 1 for text in page.locator(".card.stack b").all_inner_texts())
    assert len(boxes) + stacked == len(servers)
    for box, other in combinations(boxes, 2):
        beside = box["right"] <= other["left"] or other["right"] <= box["left"]
        assert beside or box["bottom"] <= other["top"] or other["bottom"] <= box["top"], (box, other)
    if shape == "several sources":
        expect(page.locator(".channels text")).to_have_text(["from db2"])


def test_500_servers_are_drawn_and_updated_quickly(page: Page) -> None:
    """Each server has a promotion rule, so that no cards are stacked."""
    meter = CpuMeter(page)
    page.evaluate(
        "all => { window.all = all; }", [state | {"PromotionRule": "prefer"} for state in random_tree(3, 500)]
    )
    first = meter.min_cpu_ms(
        f"const servers = all; {SHOW}", before=f"const servers = all.slice(0, 1); {SHOW}"
    )
    expect(page.locator(".card")).to_have_count(500)
    change = (
        "const servers = store.get().tree.servers.slice(); servers[%d] = { ...servers[%d], Tone: 'pause' }; "
    )
    changes = [meter.cpu_ms(change % (n, n) + SHOW) for n in range(50, 500, 50)]
    expect(page.locator(".card.tone-pause")).to_have_count(len(changes))
    check_speed(first, 200)
    check_speed(min(changes), 16)


def test_200_clusters_are_drawn_quickly_and_not_reordered_under_the_pointer(browser: Browser) -> None:
    clusters = [cluster(f"c{number}") for number in range(200)]
    page = draw(browser, "", clusters[:1])
    meter = CpuMeter(page)
    page.evaluate("all => { window.all = all; }", clusters)
    few = "store.set({ clusters: all.slice(0, 1) }, true)"
    spent = meter.min_cpu_ms("store.set({ clusters: all }, true)", before=few)
    expect(page.locator(".rows .row")).to_have_count(200)
    check_speed(spent, 200)

    names = page.locator(".rows .c-name")
    broken = "{ ...one, Rank: 0, State: 'No master', Tone: 'down' }"
    names.nth(3).hover()
    page.evaluate(f"store.set({{ clusters: all.map((one, i) => i === 9 ? {broken} : one) }}, true)")
    expect(page.locator(".row.tone-down")).to_have_count(1)
    assert names.first.inner_text() == "c0"
    page.mouse.move(5, 5)
    expect(names.first).to_have_text("c9")
    page.close()
