"""A failing detection query is reported under the name of its setting."""

from __future__ import annotations

from dataclasses import fields

from services.config import Settings
from services.model.keys import InstanceKey
from services.mysql.connection import Login
from services.mysql.errors import StatementError
from services.mysql.polling.classification import _KEYS, Classifier, ClassifyingQueries


def test_a_failing_query_is_named_as_in_the_configuration() -> None:
    queries = ClassifyingQueries(data_center="SELECT x")
    key = InstanceKey("db1", 3306)
    classifier = Classifier(key, Login("o", "x"), queries, pause=1, timeout=1, on_change=lambda: None)
    assert classifier.complaint == ""
    classifier._record_error("connection", ValueError("lost"))
    classifier._record_error("data_center", ValueError("no such column"))
    assert classifier.complaint == "DetectDataCenterQuery failed: no such column"


def test_a_failure_reads_the_same_on_all_servers() -> None:
    """Identical messages let a missing privilege be reported once instead of once per server."""

    def complaint(host: str) -> str:
        key, queries = InstanceKey(host, 3306), ClassifyingQueries(data_center="SELECT place FROM meta.place")
        classifier = Classifier(key, Login("o", "x"), queries, pause=1, timeout=1, on_change=lambda: None)
        classifier._record_error("data_center", StatementError(key, "SELECT command denied", 1142))
        return classifier.complaint

    assert complaint("db1") == complaint("db2")
    assert complaint("db1") == (
        "DetectDataCenterQuery failed: SELECT command denied (grant the MySQLTopologyUser account SELECT on "
        "the tables that the query reads)"
    )


def test_every_query_has_a_setting() -> None:
    assert set(_KEYS) == {field.name for field in fields(ClassifyingQueries)}
    assert all(hasattr(Settings(), key) for key in _KEYS.values())
