"""Data that a warning of the Python package quotes cannot pass for a log event."""

import pytest
from raft_harness import eventually
from raft_py._log import LOG, warn_in_background, warn_visibly


def test_further_lines_of_a_warning_are_indented_once(caplog: pytest.LogCaptureFixture) -> None:
    text = "payload\r\nERROR:root:forged"
    warn_visibly(LOG, text)
    warn_in_background(text)
    warn_in_background(text, is_visible=True)

    def logged() -> list[str]:
        return [message for message in caplog.messages if "forged" in message]

    eventually(lambda: len(logged()) == 3, "all are logged")
    assert logged() == ["payload\\r\n  ERROR:root:forged"] * 3
