"""The documented HAProxy configuration keeps all clients on one server of an active-active pair."""

import pymysql

from tests.support.backends.leader_handover import running_shared_store
from tests.support.waiting import wait_until


def test_new_connections_stay_with_the_second_server_when_the_first_returns(mariadbd):
    with running_shared_store("mariadb-pair") as shared:
        pair = shared.pair

        def port_in_use():
            try:
                with (
                    pymysql.connect(
                        host="127.0.0.1",
                        port=shared.settings["MySQLOrchestratorPort"],
                        user=pair.account,
                        password=pair.password,
                        read_timeout=2,
                    ) as connection,
                    connection.cursor() as cursor,
                ):
                    cursor.execute("SELECT @@port")
                    return cursor.fetchone()[0]
            except pymysql.MySQLError:
                return None

        wait_until(lambda: port_in_use() == pair.first.port)
        pair.first.pause()
        try:
            wait_until(lambda: port_in_use() == pair.second.port, 30)
        finally:
            pair.first.resume()
        wait_until(lambda: "orchestray-db/db-1 is UP" in shared.proxy.log_text, 30)
        assert [port_in_use() for _ in range(3)] == [pair.second.port] * 3
