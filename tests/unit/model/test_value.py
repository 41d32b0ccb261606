"""A `Value` behaves like a frozen data class."""

import dataclasses
import pickle

import pytest

from services.model.value import Value


class Server(Value, frozen=True, kw_only=True):
    port: int = 3306
    name: str


def test_the_functions_for_data_classes_accept_it():
    server = dataclasses.replace(Server(name="db1"), port=1)
    assert dataclasses.asdict(server) == {"port": 1, "name": "db1"}
    assert [field.default for field in dataclasses.fields(Server)] == [3306, dataclasses.MISSING]
    with pytest.raises(TypeError):
        dataclasses.replace(server, host="db2")


def test_it_is_immutable_and_survives_pickling():
    server = Server(name="db1")
    assert {pickle.loads(pickle.dumps(server))} == {server}
    with pytest.raises(AttributeError):
        server.port = 1
