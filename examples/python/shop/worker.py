"""A background worker that ships orders, also while the web server reloads.

It shares the host's node with the web workers, and a deploy need not restart it. See run.py.
"""

import signal
from contextlib import suppress

from app import node, repeat, ship_next_order

if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt):
        repeat(ship_next_order)
    node.stop()
