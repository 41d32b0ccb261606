"""A client that reads a server's binary log over the replication protocol, as CDC tools and gh-ost do."""

import contextlib
import socket
import struct
import uuid

import pymysql

from tests.support.waiting import wait_until

_COM_BINLOG_DUMP, _COM_REGISTER_REPLICA = 18, 21


@contextlib.contextmanager
def binlog_reader(server, account, *, origin, server_id, name=None, port=0, has_uuid=False):
    """Connect from the loopback address ``origin``. With a ``name``, register as a replica first."""
    link = pymysql.connect(
        host=server.host,
        port=server.port,
        user=account.user,
        password=account.password,
        bind_address=origin,
        ssl_disabled=True,
        read_timeout=10,
    )
    try:
        link.query("SET @master_binlog_checksum = @@binlog_checksum, @mariadb_slave_capability = 4")
        if has_uuid:
            link.query(f"SET @slave_uuid = '{uuid.uuid4()}'")
        if name is not None:
            host = struct.pack("<IB", server_id, len(name)) + name.encode()
            link._execute_command(_COM_REGISTER_REPLICA, host + struct.pack("<BBHII", 0, 0, port, 0, 0))
            link._read_packet()
        link._execute_command(_COM_BINLOG_DUMP, struct.pack("<IHI", 4, 0, server_id))
        link._read_packet()
        wait_until(lambda: f"'{origin}:" in str(server.query("SHOW PROCESSLIST")))
        yield
    finally:
        with contextlib.suppress(OSError, AttributeError):
            link._sock.shutdown(socket.SHUT_RDWR)
        link._force_close()
