"""The bank example of docs/libraries/rust.md survives node failures."""

from pathlib import Path

import pytest
from raft_harness.doc_runner import differences, format_differences, run, sessions
from raft_harness.namespaces import unavailable_reason

REASON = unavailable_reason()
BANK = "cargo run -p raft-node --example bank --"
PAGE = f"""
## Bank

```sh
{BANK} node_0 12000
{BANK} node_1 12001
{BANK} node_2 12002
```

```console
$ raft-server client propose '{{"Deposit":{{"to":"ann","amount":1000}}}}' --timeout 20000
{{"Ok":1000}}
$ transfer='{{"Transfer":{{"from":"ann","to":"bob","amount":1}}}}'
$ for n in $(seq 60); do raft-server client propose "$transfer" --timeout 20000 >>moves; done & moves=$!
$ start() {{ {BANK} node_$1 1200$1 &>$1.log & disown; }}
$ again() {{ kill -9 $(<raft-data/bank/node_$1/lock); sleep 0.3; start $1; }}
$ for n in 0 1 2; do again $n; sleep 1; done
$ led; wait $moves; grep -c Ok moves
60
$ raft-server client query null; raft-server client query '"bob"'
1000
60
$ raft-server client snapshot
snapshot taken …
$ kill -9 $(cat raft-data/bank/*/lock)
$ for n in 0 1 2; do start $n; done; led
$ {BANK} node_3 12003 127.0.0.1:12000 >3.log 2>&1 &
$ raft-server client members add node_3 127.0.0.1:12003 2>&1 | grep -c done
1
$ raft-server client query null --endpoints 127.0.0.1:12003
1000
```
"""


@pytest.mark.skipif(REASON is not None, reason=str(REASON))
@pytest.mark.full
def test_no_money_is_lost(tmp_path: Path) -> None:
    page = tmp_path / "bank.md"
    page.write_text(PAGE)
    (session,) = sessions(page)
    found = differences(session, run(session, tmp_path))
    assert not found, format_differences(found)
