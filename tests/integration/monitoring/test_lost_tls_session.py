"""The loss of one TLS session leaves the other sessions of the event loop usable."""

import asyncio

from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login, TlsFiles
from services.mysql.session import FencedSession
from tests.support.changes.fakes import FakeLease
from tests.support.hosts.certificates import Authority
from tests.support.mysql.servers import Stage
from tests.support.waiting import wait_until


async def test_sessions_work_after_the_server_has_killed_another(server_binary, tmp_path, request):
    stage, files = Stage(server_binary), Authority(tmp_path).files("127.0.0.1")
    request.addfinalizer(stage.clear)
    server = stage.server()
    server.options |= {"ssl-cert": str(files.certificate), "ssl-key": str(files.key)}
    server.restart()
    key, tls = InstanceKey(server.host, server.port), TlsFiles(ca=str(files.authority))
    login = Login(server.user, server.password, tls=tls, tls_always=True)
    async with await Connection.open(key, login, timeout=10) as older:
        lost = await FencedSession.open(key, login, FakeLease(), timeout=10)
        server.execute(f"KILL {lost.thread_id}")
        await asyncio.to_thread(wait_until, lambda: lost.closed)  # its keep-alive ping fails
        await lost.close()
        assert await older.query_texts("SELECT SLEEP(0.05)", timeout=10)
    async with await Connection.open(key, login, timeout=10) as newer:
        assert newer.uses_tls and await newer.query_texts("SELECT SLEEP(0.05)", timeout=10)
