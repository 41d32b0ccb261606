"""With a login, other clients of ZooKeeper can read the published master, but not change it."""

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError, NotEmptyError

from services.integrations.publish.key_values import KeyValueError
from services.integrations.publish.zookeeper import ZooKeeper
from tests.support.outside.key_value_servers import zookeeper

pytestmark = pytest.mark.long


def pairs_of(cluster):
    return {f"mysql/master/{cluster}": "db1:3306", f"mysql/master/{cluster}/port": "3306"}


@pytest.mark.parametrize("algorithm", ["SHA1", "SHA3-256"])
async def test_only_our_login_changes_old_and_new_keys(tmp_path, monkeypatch, algorithm):
    monkeypatch.setenv("JAVA_TOOL_OPTIONS", f"-Dzookeeper.DigestAuthenticationProvider.digestAlg={algorithm}")
    with zookeeper(tmp_path) as address:
        anonymous, ours, wrong = (ZooKeeper(address, *login) for login in ((), ("orc", "a"), ("orc", "b")))
        stranger = KazooClient(address)
        stranger.start()
        try:
            await anonymous.write(pairs_of("old"))
            stranger.set("/mysql/master/old/port", b"1")
            assert await ours.read("mysql/master/") == {}, "the publisher must write unprotected keys again"
            for cluster in ("old", "new"):
                await ours.write(pairs := pairs_of(cluster))
                assert pairs.items() <= (await ours.read("mysql/master/")).items()
                for key, value in pairs.items():
                    assert stranger.get(key)[0] == value.encode()
                    with pytest.raises(NoAuthError):
                        stranger.set(key, b"elsewhere")
                    with pytest.raises((NoAuthError, NotEmptyError)):
                        stranger.delete(key)
            assert await wrong.read("mysql/master/") == {}, "so that the publisher reports the password"
            for client in (anonymous, wrong):
                with pytest.raises(KeyValueError, match="ZkUser and ZkPassword"):
                    await client.write(pairs_of("old"))
        finally:
            stranger.stop()
            stranger.close()
            for client in (anonymous, ours, wrong):
                await client.close()
