"""Findings reach the webhooks only on request, and never PagerDuty."""

import pytest

from services.analysis import AnalysisCode
from services.analysis.finding import Finding
from services.integrations.publish.webhook_messages import FORMS, payload_for
from services.integrations.publish.webhooks import Webhooks
from services.model.topology.tree import TreePolicy, derive
from services.node.finding_webhooks import FindingWebhooks
from tests.unit.api.memory_node import NOW, R1, M, master, settings

STOPPED = Finding(AnalysisCode.REPLICA_STOPPED, R1, "it was <stopped>", "start it")
ADVICE = Finding(AnalysisCode.DIFFERENT_GTID_MODES, M, "they differ", "align them")


@pytest.fixture
def sent(monkeypatch):
    def send(finding, *, is_leader=True, **keys):
        messages = []
        monkeypatch.setattr(Webhooks, "send", lambda _, message: messages.append(message))
        (cluster,) = derive([master(M)], [], TreePolicy(), NOW).clusters
        FindingWebhooks(lambda: settings(**keys), print, is_leader=lambda: is_leader).send(
            finding, cluster, False
        )
        return messages

    return send


def test_only_the_leader_sends_findings_and_only_on_request(sent):
    assert len(sent(STOPPED, WebhookFindings=True)) == 1
    assert not sent(STOPPED)
    assert not sent(STOPPED, WebhookFindings=True, is_leader=False)
    assert not sent(ADVICE, WebhookFindings=True)


def test_each_receiver_but_pagerduty_gets_the_reason_and_the_remedy(sent):
    (change,) = sent(STOPPED, WebhookFindings=True)
    payloads = {name: payload_for(name, change, "key") for name in FORMS}
    assert payloads.pop("PagerDutyURL") is None
    assert all("stopped" in str(payload) and "start it" in str(payload) for payload in payloads.values())
    assert "&lt;stopped&gt;" in payloads["SlackWebhookURL"]["text"]
