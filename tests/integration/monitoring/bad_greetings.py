"""Connection handlers that never complete a MySQL greeting, each with the outcome that a check reports."""

from __future__ import annotations

import asyncio

from services.model.instance import CheckOutcome

_GREETING = b"\xff\xff\xff\x00\x0a" + b"9.7.0-a-server-with-very-much-to-say "
"""A greeting that announces 16 MB."""


async def _say_nothing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    await asyncio.Event().wait()


async def _speak_http_at_once(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n")
    await writer.drain()
    await asyncio.Event().wait()


async def _stop_in_the_greeting(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(_GREETING[:12])
    await writer.drain()
    await asyncio.Event().wait()


async def _close_in_the_greeting(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(_GREETING[:12])
    await writer.drain()
    writer.close()


async def _close_at_once(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.close()


async def _dribble(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while True:
        for byte in _GREETING:
            writer.write(bytes([byte]))
            await writer.drain()
            await asyncio.sleep(0.2)


BAD = {
    "says nothing": (_say_nothing, CheckOutcome.SILENT, "accepted the connection and sent nothing for"),
    "speaks HTTP at once": (_speak_http_at_once, CheckOutcome.NOT_MYSQL, "it speaks HTTP"),
    "stops in the greeting": (_stop_in_the_greeting, CheckOutcome.STALLED, "no handshake within"),
    "closes in the greeting": (_close_in_the_greeting, CheckOutcome.LOST, "Lost connection"),
    "closes at once": (_close_at_once, CheckOutcome.LOST, "closed the connection without a greeting"),
    "dribbles": (_dribble, CheckOutcome.STALLED, "no handshake within"),
}
