"""Log lines of a change that also carry structured fields, so that readers need not parse the text."""

from __future__ import annotations

from enum import StrEnum


class NoteCode(StrEnum):
    EVIDENCE = "evidence"  # text
    LAST_CONTACT = "last-contact"  # seconds since the master last worked
    PAUSE = "pause"  # seconds without a writable master, in a takeover
    RANKED = "ranked"
    HOOK_ENDED = "hook-ended"  # name, exit_code, seconds, failure, output


class Note(str):
    """An audit line with a code and fields. It can be used wherever a plain string is expected."""

    __slots__ = ("code", "fields")
    code: NoteCode
    fields: dict[str, object]

    @classmethod
    def of(cls, code: NoteCode, sentence: str, **fields: object) -> Note:
        note = cls(sentence)
        note.code, note.fields = code, fields
        return note
