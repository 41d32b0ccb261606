"""Every operation can be described for its dry run."""

import pytest

from services.model.keys import InstanceKey
from services.planning.operations.kinds import OPERATION_KINDS
from services.planning.operations.request import OperationRequest
from services.planning.plan import Plan
from services.views.plans import describe_for_dialog
from services.views.words import ShortNames

A, B = InstanceKey("a", 3306), InstanceKey("b", 3306)


@pytest.mark.parametrize("name", sorted(OPERATION_KINDS))
def test_every_operation_has_a_title_and_a_command(name):
    plan = Plan(name=name, subject=A, successor=B, steps=())
    dialog = describe_for_dialog(OperationRequest(name=name, key=A, other=B), plan, {}, ShortNames([A, B]))
    assert "{" not in dialog.title + dialog.cost
    assert dialog.command.startswith(f"orchestray -c {name} -i {A}")
