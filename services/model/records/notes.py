"""Lines of a change's log that also carry their facts, so that no reader has to parse the sentence."""

from __future__ import annotations

from enum import Enum

__all__ = ["Note", "NoteCode"]


class NoteCode(str, Enum):
    EVIDENCE = "evidence"  # text
    LAST_CONTACT = "last-contact"  # seconds since the master last worked
    PAUSE = "pause"  # seconds without a writable master, in a takeover
    RANKED = "ranked"
    HOOK_ENDED = "hook-ended"  # name, exit_code, seconds, failure, output


class Note(str):
    """A string for the audit, which can be passed wherever a plain line can."""

    __slots__ = ("code", "fields")
    code: NoteCode
    fields: dict[str, object]

    @classmethod
    def of(cls, code: NoteCode, sentence: str, **fields: object) -> Note:
        note = cls(sentence)
        note.code, note.fields = code, fields
        return note
