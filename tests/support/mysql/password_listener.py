"""A listener that greets like a MySQL server, asks for the password in clear text, and records the reply."""

import socket
import ssl
import threading
from contextlib import contextmanager, suppress

from pymysql.constants import CLIENT

from scripts.benchmarks.responders.packets import error, framed, greeting
from services.model.keys import InstanceKey

_PROMPTS = {"mysql_clear_password": b"", "dialog": b"\x05Password: "}


class PasswordListener:
    """``received`` has every byte that a client sent, after decryption. ``files`` enable TLS."""

    def __init__(self, plugin, host, files):
        self.received, self.connections = b"", 0
        self._plugin, self._context = plugin, None
        if files is not None:
            self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            self._context.load_cert_chain(files.certificate, files.key)
        self.socket = socket.create_server((host, 0))
        self.key = InstanceKey(host, self.socket.getsockname()[1])

    def serve(self):
        with suppress(OSError):
            while True:
                client, _ = self.socket.accept()
                self.connections += 1
                client.settimeout(5)
                with client, suppress(OSError):
                    self._ask(client)

    def _ask(self, client):
        hello, number = bytearray(greeting("8.4.0", 1)), 2
        if self._context is not None:
            hello[len("8.4.0") + 16] |= CLIENT.SSL >> 8
        client.sendall(framed([bytes(hello)]))
        if int.from_bytes(self._read(client)[:4], "little") & CLIENT.SSL:
            client, number = self._context.wrap_socket(client, server_side=True), 3
        with client:
            if number == 3:
                self._read(client)
            client.sendall(framed([b"\xfe" + self._plugin.encode() + b"\0" + _PROMPTS[self._plugin]], number))
            self._read(client)
            client.sendall(framed([error(1129, "this is a test's listener")], number + 2))

    def _read(self, client):
        length = int.from_bytes(client.recv(4)[:3], "little")
        payload = client.recv(length) if length else b""
        self.received += payload
        return payload


@contextmanager
def password_listener(plugin="mysql_clear_password", *, host="127.0.0.1", files=None):
    listener = PasswordListener(plugin, host, files)
    thread = threading.Thread(target=listener.serve, daemon=True)
    thread.start()
    try:
        yield listener
    finally:
        listener.socket.shutdown(socket.SHUT_RDWR)
        thread.join(10)
        listener.socket.close()
