"""A frozen walk has every input of a simulated walk, so it does not change when the generator does.

The files in ``frozen_walks`` use the notation of ``tests.trials.walks.notation``, with two more fields::

    simulation = timing 17; RecoverNonWriteableMaster; cannot save; in a group; stop 3
    violation = rule 1: .* is made writable without acknowledged writes

Of these, only ``timing`` is required. ``FrozenWalk`` explains them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.trials.walks import notation
from tests.trials.walks.walk import Walk

_FOLDER = Path(__file__).with_name("frozen_walks")
_REPAIRS, _CANNOT_SAVE, _IN_A_GROUP = "RecoverNonWriteableMaster", "cannot save", "in a group"


@dataclass(frozen=True, slots=True, kw_only=True)
class FrozenWalk:
    walk: Walk
    timing_seed: int
    """Seeds the delays, the order of polls and the clients' writes, but no setting."""
    recovers_read_only_master: bool = False
    """The value of ``RecoverNonWriteableMaster``."""
    can_save: bool = True
    """Whether the node can save a server's transactions before a rebuild."""
    in_group: bool = False
    """Whether the master is a member of a group whose other members keep taking writes."""
    leader_stops_after: int = 0
    """If set, the node is killed after this many steps in the first event, and stays down for the second."""
    violation: str = ""
    """A pattern for the judge's error, in a known limit or when a gate lacks one of its conditions."""

    @property
    def name(self) -> str:
        return self.walk.name

    def expects(self, error: Exception) -> bool:
        """Return whether the error matches ``violation``, the pattern of the expected rule violation."""
        return bool(self.violation and re.match(self.violation, str(error)))


def read_frozen(pattern: str = "**/*.ini") -> list[FrozenWalk]:
    """Return the walks of the files in ``frozen_walks`` that match the pattern."""
    files = sorted(_FOLDER.glob(pattern))
    if not files:
        raise FileNotFoundError(_FOLDER / pattern)
    return [frozen for file in files for frozen in parse_frozen(file.read_text())]


def find_frozen(name: str, walks: Sequence[FrozenWalk] | None = None) -> FrozenWalk:
    """Return the walk with this name, or else the only one whose name contains it."""
    found = [frozen for frozen in walks or read_frozen() if name in frozen.name]
    found = [frozen for frozen in found if frozen.name == name] or found
    if not found:
        raise LookupError(f"no frozen walk has {name!r} in its name")
    if len(found) > 1:
        names = "".join(f"\n  {frozen.name}" for frozen in found)
        raise LookupError(f"{len(found)} frozen walks have {name!r} in their names:{names}")
    return found[0]


def parse_frozen(text: str) -> list[FrozenWalk]:
    walks = []
    for name, fields in notation.parse_sections(text).items():
        try:
            walks.append(_parse_section(name, fields))
        except (KeyError, ValueError) as error:
            raise ValueError(f"cannot read the walk {name!r}: {error!r}") from error
    return walks


def _parse_section(name: str, fields: Mapping[str, str]) -> FrozenWalk:
    options = notation.parse_options(
        notation.split_phrases(fields["simulation"]),
        flags=(_REPAIRS, _CANNOT_SAVE, _IN_A_GROUP),
        keys=("timing", "stop"),
    )
    return FrozenWalk(
        walk=notation.parse_walk(name, fields),
        timing_seed=int(options["timing"]),
        recovers_read_only_master=_REPAIRS in options,
        can_save=_CANNOT_SAVE not in options,
        in_group=_IN_A_GROUP in options,
        leader_stops_after=int(options.get("stop", 0)),
        violation=fields.get("violation", ""),
    )


def format_frozen(frozen: FrozenWalk) -> str:
    fields = notation.walk_fields(frozen.walk)
    fields["simulation"] = notation.join_phrases(
        f"timing {frozen.timing_seed}",
        _REPAIRS * frozen.recovers_read_only_master,
        _CANNOT_SAVE * (not frozen.can_save),
        _IN_A_GROUP * frozen.in_group,
        f"stop {frozen.leader_stops_after}" * bool(frozen.leader_stops_after),
    )
    if frozen.violation:
        fields["violation"] = frozen.violation
    return notation.format_section(frozen.name, fields)
