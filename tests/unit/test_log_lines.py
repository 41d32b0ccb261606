"""User-supplied text is escaped in the log of `orchestray serve`."""

from api.cli.output import Output


def test_control_characters_in_a_message_cannot_forge_a_log_line(capsys):
    Output().event({"At": "2026-01-01T10:00:00Z", "Kind": "downtime", "Message": "Zoë\n10:00:01 \x1b[2K"})
    assert capsys.readouterr().out == "10:00:00 downtime   Zoë\\n10:00:01 \\x1b[2K\n"
