"""Every operation can be described for its dry run, and the texts that the page matches still exist."""

import re

import pytest

from services.model.keys import InstanceKey
from services.planning.operations.kinds import OPERATION_KINDS
from services.planning.operations.request import OperationRequest
from services.planning.plan import PLAN_CHANGED, Plan
from services.views.plans import describe_for_dialog
from services.views.words import ShortNames
from tests.support.paths import ROOT

A, B = InstanceKey("a", 3306), InstanceKey("b", 3306)


@pytest.mark.parametrize("name", sorted(OPERATION_KINDS))
def test_every_operation_has_a_title_and_a_command(name):
    plan = Plan(name=name, subject=A, successor=B, steps=())
    dialog = describe_for_dialog(OperationRequest(name=name, key=A, other=B), plan, {}, ShortNames([A, B]))
    assert "{" not in dialog.title + dialog.cost
    assert dialog.command.startswith(f"orchestray -c {name} -i {A}")


def _constant(file, name):
    return re.search(rf"const {name} = '(.+)';", (ROOT / "api" / "web" / "plans" / file).read_text())[1]


def test_the_page_recognises_a_changed_plan_and_a_running_operation():
    assert _constant("dialog.js", "STALE") in PLAN_CHANGED
    assert _constant("running.js", "GOES_ON") in (ROOT / "actors" / "gateway" / "api_node.py").read_text()
