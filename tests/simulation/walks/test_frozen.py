"""A frozen walk keeps every input of a simulated walk, and can be found by its name."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from tests.simulation.walks.frozen import find_frozen, format_frozen, parse_frozen, read_frozen
from tests.simulation.walks.generator import draw_walk
from tests.simulation.walks.walk import play, walk


def test_drawn_walks_are_read_back_unchanged() -> None:
    drawn = [replace(draw_walk(seed), violation="rule 1: .* writable" * (seed % 2)) for seed in range(100)]

    assert parse_frozen("\n".join(map(format_frozen, drawn))) == drawn


def test_the_frozen_form_of_a_seed_produces_the_same_log() -> None:
    (frozen,) = parse_frozen(format_frozen(draw_walk(1)))

    assert play(frozen).log_lines == walk(1).log_lines


def test_a_misspelled_setting_is_rejected_with_the_name_of_its_walk() -> None:
    with pytest.raises(ValueError, match=r"walk '1'.*unknown option: timeing 1"):
        parse_frozen(format_frozen(draw_walk(1)).replace("timing", "timeing"))


def test_frozen_walks_have_unique_names_in_words() -> None:
    names = Counter(frozen.name for frozen in read_frozen())

    assert [name for name, count in names.items() if count > 1 or name.isdigit()] == []


def test_a_walk_is_found_only_by_an_unambiguous_part_of_its_name() -> None:
    longest = max(read_frozen(), key=lambda frozen: len(frozen.name))

    assert find_frozen(longest.name[1:]) == longest
    with pytest.raises(LookupError, match="frozen walks have 'master'"):
        find_frozen("master")
    with pytest.raises(LookupError, match="no frozen walk"):
        find_frozen("no such name")
