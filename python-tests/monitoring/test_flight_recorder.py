"""The flight recorder: replaying a node's recording offline reproduces its state."""

import re
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import pytest
from raft_harness import LONG_REQUEST_TIMEOUT, TIMEOUT, Cluster, MakeCluster, Node, Unreachable, eventually
from raft_harness.cli import CommandResult, client_command, raft_server, run, run_client
from raft_harness.disk_usage import bytes_in
from raft_harness.http import Http
from raft_harness.large_writes import LARGE_VALUE, put_large, start_with_lasting_leader
from raft_harness.load import Load

STATE_HASH_LINE = re.compile(
    r"the node is \w+ in term \d+, committed \d+, applied (\d+) with state hash ([0-9a-f]{16})"
)


def replay(what: Path, *options: str, code: int = 0) -> CommandResult:
    done = raft_server("replay", what, *options)
    assert done.code == code, (done.out[-2000:], done.err)
    return done


def state_hashes(done: CommandResult) -> dict[int, str]:
    """The replica's state hash at each last applied index."""
    return {int(index): digest for index, digest in STATE_HASH_LINE.findall(done.out)}


def summary(done: CommandResult) -> dict[str, str]:
    lines = [line for line in done.out.splitlines() if line[:1].isalpha()]
    return {line[:12].strip(): line[14:] for line in lines}


def ending(done: CommandResult) -> tuple[int, str]:
    told = summary(done)
    return int(told["last applied"]), told["state hash"]


def record(node: Node, to: Path) -> Path:
    """The recording of a running node."""
    done = raft_server("client", "record", to, "--endpoints", node.address)
    assert (done.code, done.err) == (0, ""), done
    assert f"{to.stat().st_size} bytes from {node.address} in {to}" in done.out
    return to


def fill(node: Node, count: int, size: int = 100) -> None:
    for n in range(count):
        node.http.set_key(f"k/{n}", "x" * size).ok()


def has_logged(node: Node, text: str, count: int) -> bool:
    return node.log_text().count(text) == count


def recorded_bytes(node: Node) -> int:
    return bytes_in(node.data / "recording/current")


def segment_names(node: Node) -> list[str]:
    return sorted(path.name for path in (node.data / "recording/current").iterdir())


@pytest.mark.full
def test_a_leader_killed_under_load_is_replayed(cluster: Cluster, tmp_path: Path) -> None:
    """The recordings of all nodes, including the killed leader's, replay to the same states."""
    with Load(cluster.nodes, writers=4) as load:
        # A recording lacks the last 20 ms before a kill -9, or more on a busy host.
        load.wait_for_progress(1000)
        victim = cluster.wait_for_leader()
        victim.kill()
        load.wait_for_progress(50)
    done = replay(victim.data)
    killed = state_hashes(done)
    index, digest = ending(done)
    assert (index, digest) == max(killed.items())
    assert index > 200
    assert int(summary(done)["compared"].split()[0]) > 100
    for node in cluster.others(victim):
        live = replay(record(node, tmp_path / f"{node.node_id}.raftrec"))
        others = state_hashes(live)
        both = sorted(killed.keys() & others.keys())
        # The others apply in different batches.
        assert len(both) > 50
        assert index - both[-1] < 50
        assert {at: killed[at] for at in both} == {at: others[at] for at in both}
        assert max(others) > index
        # Read from its directory, the recording is the same but longer.
        assert others.items() <= state_hashes(replay(node.data)).items()
    assert "becomes Leader" in done.out
    assert f"from {cluster.others(victim)[0].node_id}: AppendReply" in done.out


@pytest.mark.full
def test_the_logs_of_running_nodes_are_the_same(cluster: Cluster) -> None:
    cluster[1].http.set_key("name", "Raft").ok()
    cluster[2].http.delete_key("name").ok()
    with Load(cluster.nodes, writers=4) as load:
        for node in cluster:
            load.wait_for_progress(100)
            # The other two can commit without this node's disk.
            while 'set name "Raft"' not in replay(node.data, "--log").out:
                load.wait_for_progress(100)

    def logs() -> set[str]:
        return {replay(node.data, "--log").out for node in cluster}

    eventually(lambda: len(logs()) == 1, "all have the same log")
    (log,) = logs()
    header, first, *entries = log.splitlines()
    assert header.split() == ["INDEX", "TERM", "ENTRY"]
    assert re.fullmatch(r" +1 +\d+  bootstraps cluster \w{32}, members node_0, node_1, node_2", first)
    assert [int(entry.split()[0]) for entry in entries] == list(range(2, len(entries) + 2))
    contents = [entry.split(maxsplit=2)[2] for entry in entries]
    assert contents.index('set name "Raft"') < contents.index("delete name")
    assert "--log is for a data directory" in raft_server("replay", __file__, "--log").one_line_error()


@pytest.mark.full
def test_a_recording_is_saved_on_request(stable_cluster: Cluster) -> None:
    node = stable_cluster[1]
    fill(node, 20)
    stable_cluster.wait_settled()
    files: list[Path] = []
    for count in (1, 2):
        assert node.process is not None
        node.process.send(signal.SIGUSR1)
        eventually(partial(has_logged, node, "saved the recording", count), "it is saved")
        files = sorted(node.data.glob("recording-*.raftrec"))
        assert len(files) == count
        assert all(file.name in node.log_text() for file in files)
    status = node.status()
    for file in files:
        assert ending(replay(file, "--quiet")) == (status["last_applied"], status["applied_hash"])
    assert state_hashes(replay(files[0], "--quiet")) == {}, "no story"
    node.kill()
    node.start().wait_healthy()
    assert sorted(node.data.glob("recording-*.raftrec")) == files


@pytest.mark.full
def test_only_the_last_recordings_are_kept(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).start()[0]
    others = {node.data / "recording-outage.raftrec", node.data / "failed-1.raftrec"}
    before_the_clock_was_set_back = node.data / f"recording-{10**14}.raftrec"
    for file in (*others, before_the_clock_was_set_back):
        file.write_text("earlier")
    assert node.process is not None
    for count in range(1, 6):
        node.process.send(signal.SIGUSR1)
        eventually(partial(has_logged, node, "saved the recording", count), "it is saved")
    saved = re.findall(r"saved the recording.*(recording-\d+\.raftrec)", node.log_text())
    assert set(node.data.glob("*.raftrec")) == others | {node.data / name for name in saved[-3:]}


def test_over_http(make_cluster: MakeCluster, tmp_path: Path) -> None:
    node = make_cluster(1, env=LONG_REQUEST_TIMEOUT).start()[0]
    fill(node, 20)
    reply = node.http.get("/api/recording")
    assert (reply.status, reply.headers["content-type"]) == (200, "application/octet-stream")
    assert reply.headers["content-disposition"] == f'attachment; filename="{node.node_id}.raftrec"'
    file = tmp_path / "fetched"
    file.write_bytes(reply.body)
    assert ending(replay(file))[0] > 5
    assert node.http.get("/api/recording?x=1").code == "bad_request"
    # By default the file is named after the node, and nothing is overwritten.
    first = run([*client_command(node.address), "record"], tmp_path)
    assert (first.code, (tmp_path / "node_0.raftrec").exists()) == (0, True)
    again = run([*client_command(node.address), "record"], tmp_path)
    assert "already exists" in again.one_line_error()
    assert not list(tmp_path.glob("*.part"))


@pytest.mark.full
def test_an_invalid_recording_is_refused(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(1).start()
    node = cluster[0]
    fill(node, 30)
    whole = record(node, tmp_path / "whole").read_bytes()
    index, _ = ending(replay(tmp_path / "whole"))
    file = tmp_path / "changed"

    middle = len(whole) * 2 // 3
    file.write_bytes(whole[:middle] + bytes([whole[middle] ^ 0x10]) + whole[middle + 1 :])
    line = replay(file, code=2).err
    found = re.search(r"corrupt at byte (\d+)", line)
    assert found, line
    assert middle - 4096 < int(found[1]) <= middle

    file.write_bytes(whole[:-3])
    torn = replay(file)
    assert re.fullmatch(r"\d+ bytes: the process ended while it wrote them", summary(torn)["torn end"])
    assert ending(torn)[0] <= index

    file.write_bytes(b"something else")
    assert "not a recording" in replay(file, code=2).err
    assert "neither a recording nor a data directory" in replay(tmp_path, code=2).err
    assert "cannot read" in replay(tmp_path / "nothing", code=2).err
    assert "holds no such recording" in replay(node.data, "--previous", code=2).err
    assert "--previous" in raft_server("replay", file, "--previous").one_line_error()
    # The recording of a node, with another's log.
    node.kill()
    pieces = b"".join(path.read_bytes() for path in sorted((node.data / "recording/current").iterdir()))
    file.write_bytes(pieces[:-1])
    assert ending(replay(file))[0] > 20, "the first piece of a new node needs no log"


@pytest.mark.full
def test_recording_can_be_disabled(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(1, arguments=["--record-mib", "0"]).start()
    node = cluster[0]
    fill(node, 3)
    assert not (node.data / "recording").exists()
    assert node.http.get("/api/recording").code == "not_found"
    refused = raft_server("client", "record", tmp_path / "x", "--endpoints", node.address)
    assert "record_mib" in refused.one_line_error()
    assert node.process is not None
    node.process.send(signal.SIGUSR1)
    eventually(
        lambda: "the recording was not saved: this node records nothing" in node.log_text(), "it says so"
    )
    assert "holds no such recording" in replay(node.data, code=2).err


@pytest.mark.full
def test_the_ring_is_bounded(make_cluster: MakeCluster, tmp_path: Path) -> None:
    """Records many times the size limit. The recording stays close to the limit, and replays with a longer
    log.
    """
    cluster = make_cluster(1, arguments=["--record-mib", "1"]).start()
    node = cluster[0]
    most = 0
    for _ in range(20):
        fill(node, 20, size=10_000)
        most = max(most, recorded_bytes(node))
    assert (900 << 10) < most < (1200 << 10)
    # A fifth exists briefly, until the oldest is removed.
    eventually(lambda: len(segment_names(node)) == 4, "there are four pieces")
    assert int(segment_names(node)[0].removeprefix("piece-")) > 8
    status = node.status()
    live = replay(record(node, tmp_path / "whole"), "--quiet")
    assert ending(live) == (status["last_applied"], status["applied_hash"])
    assert float(summary(live)["recorded"].split()[0]) > 0.1, "not from the beginning"
    node.kill()
    assert ending(replay(node.data)) == ending(live)


def take_snapshot(node: Node) -> None:
    """Returns once the node has begun the file of its recording that follows the snapshot."""
    node.http.get("/api/recording")  # Flushes the recorder's buffer.
    last_file = segment_names(node)[-1]
    node.http.post("/api/snapshot", {}).ok()
    eventually(lambda: segment_names(node)[-1] > last_file, "a new file begins")


def test_a_recording_reaches_back_to_the_snapshot_before_the_last(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    node = make_cluster(1).start()[0]
    take_snapshot(node)
    for number in range(6):
        node.http.set_key(f"incident-{number}", 1).ok()
        take_snapshot(node)
        assert f"incident-{number}" in replay(record(node, tmp_path / f"{number}")).out


@pytest.mark.full
@pytest.mark.parametrize("snapshots", [1, 2], ids=["some entries", "all entries"])
def test_a_download_that_a_compaction_breaks_says_so(make_cluster: MakeCluster, snapshots: int) -> None:
    """The log is larger than the buffers on its way, so a pipe that is not read delays the download."""
    arguments = ["--record-mib", "1", "--snapshot-mib", "0"]
    node = make_cluster(1, arguments=arguments, env=LONG_REQUEST_TIMEOUT).start()[0]
    take_snapshot(node)
    fill(node, 40, size=1_000_000)
    if snapshots == 1:
        take_snapshot(node)
    fill(node, 50, size=100_000)
    command = [*client_command(node.address), "record", "-"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as client:
        assert client.stdout.read(1)
        first_index = node.status()["first_log_index"]
        for _ in range(snapshots):
            take_snapshot(node)
        eventually(lambda: node.status()["first_log_index"] > first_index, "the log is compacted")
        _, error = client.communicate(timeout=TIMEOUT)
    assert client.returncode == 3
    assert b"compacted its log during the download: try again" in error
    assert "the log was compacted during the download" in node.log_text()
    assert "shutting down" not in node.log_text()


@pytest.mark.full
def test_a_download_does_not_repeat_the_log_that_its_first_file_has(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    node = make_cluster(1, arguments=["--snapshot-mib", "0"], env=LONG_REQUEST_TIMEOUT).start()[0]
    take_snapshot(node)
    node.stop()
    node.start().wait_healthy()
    for n in range(4):
        put_large(node.http, f"large/{n}").ok()
    take_snapshot(node)
    fill(node, 5, size=100)
    file = tmp_path / "recording.raftrec"
    assert run_client(node.address, "record", file).code == 0
    replay(file, "--quiet")
    assert 4 < file.stat().st_size / len(LARGE_VALUE) < 5


@pytest.mark.full
def test_a_restart_keeps_the_recording_before(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1).start()
    node = cluster[0]
    ends: list[tuple[int, str]] = []
    for _ in range(3):
        fill(node, 100, size=400)
        status = node.status()
        ends.append((status["last_applied"], status["applied_hash"]))
        # The latest events are flushed within a moment.
        eventually(lambda: ending(replay(node.data, "--quiet")) == ends[-1], "all of it is recorded")
        node.kill()
        node.start().wait_healthy()
        assert ending(replay(node.data, "--previous", "--quiet")) == ends[-1]
    first = node.data / "recording/current" / f"piece-{1:020}"
    # The log is long by now, and is not in the recording.
    assert (node.data / "recording/previous" / first.name).stat().st_size > (20 << 10)
    eventually(lambda: first.exists() and first.stat().st_size, "the new recording is flushed")
    assert first.stat().st_size < (8 << 10)
    assert node.stop() == 0
    assert ending(replay(node.data, "--quiet"))[0] >= ends[-1][0]


@pytest.mark.full
def test_an_ephemeral_node_records_in_memory(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(1, arguments=["--ephemeral"]).start()
    node = cluster[0]
    fill(node, 10)
    status = node.status()
    assert ending(replay(record(node, tmp_path / "x"))) == (status["last_applied"], status["applied_hash"])
    assert node.process is not None
    node.process.send(signal.SIGUSR1)
    eventually(lambda: "fetch it with raft-server client record" in node.log_text(), "it says so")


@pytest.mark.full
def test_a_failed_node_leaves_its_recording(make_cluster: MakeCluster) -> None:
    """A directory blocks the next segment, which fails the node. The number of saved files is limited."""
    cluster = make_cluster(1).start()
    node = cluster[0]
    for earlier in range(1, 6):
        (node.data / f"failed-{earlier}.raftrec").write_text("of an earlier failure")
    (node.data / f"log-{2:020}.tmp").mkdir()

    def failed() -> bool:
        with suppress(Unreachable):
            node.http.set_key("k", "v" * 1_000_000)
        return not node.running

    eventually(failed, "it has failed")
    assert node.process is not None
    assert node.process.wait() == 1
    file, *kept = sorted(node.data.glob("failed-*.raftrec"), key=lambda path: -len(path.name))
    assert sorted(path.name for path in kept) == ["failed-4.raftrec", "failed-5.raftrec"]
    assert re.search(rf"file=/\S*/raft-data/{node.node_id}/{file.name}", node.log_text())
    told = replay(file).out
    assert "the disk fails: " in told
    assert "the node fails: " in told


def leave_pending(leader: Node, count: int) -> None:
    """Sends large writes to a leader that cannot commit them."""
    for _ in range(count):
        assert put_large(leader.http, query="?timeout_ms=100").status in (503, 504)


@pytest.mark.full
def test_many_pending_writes_leave_a_gap_and_one_warning(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(arguments=["--record-mib=1"], env=LONG_REQUEST_TIMEOUT)
    leader = start_with_lasting_leader(cluster)
    for node in cluster.others(leader):
        node.pause()
    leave_pending(leader, 12)
    time.sleep(2.5)  # The recorder tries another checkpoint once a second.
    assert recorded_bytes(leader) < 32 << 20
    # On a busy host, a slow disk can cause the gap first.
    assert "the recording has a gap" in leader.log_text()
    assert leader.log_text().count("too large to record") <= 1
    replay(record(leader, tmp_path / "before.raftrec"), "--quiet")

    for node in cluster.others(leader):
        node.resume()
    cluster.wait_settled()
    index = leader.http.set_key("after", 1).ok()["revision"]
    eventually(lambda: "after-gap" in segment_names(leader)[0], "the recording continues")
    assert ending(replay(record(leader, tmp_path / "after.raftrec"), "--quiet"))[0] >= index


@pytest.mark.full
def test_an_outage_with_pending_writes_is_recorded(make_cluster: MakeCluster, tmp_path: Path) -> None:
    """A checkpoint with these writes is too long, but a gap would lose how the leader stepped down."""
    cluster = make_cluster(env=LONG_REQUEST_TIMEOUT)
    leader = start_with_lasting_leader(cluster, election_timeout_seconds=7)
    step_down = re.compile("becomes Follower in term .*a majority was not heard")
    for node in cluster.others(leader):
        node.pause()
    leave_pending(leader, 12)
    leader.wait_without_leader()
    assert step_down.search(replay(record(leader, tmp_path / "during.raftrec")).out)
    leader.take_disk_image()

    for node in cluster.others(leader):
        node.resume()
    leader.set_eventually("after", 1)
    assert step_down.search(replay(record(leader, tmp_path / "after.raftrec")).out)

    # Without a quorum, the writes stay pending after a restart.
    cluster.kill_all()
    leader.restore_disk_image()
    leader.start().wait_responding()
    eventually(lambda: replay(record(leader, tmp_path / "restarted.raftrec")), "the node records")


@pytest.mark.full
def test_a_download_after_a_gap_replays_or_says_that_the_log_was_compacted(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    """Each burst is too large to record, and takes snapshots that replace the log of the last file."""
    arguments = ["--record-mib", "8", "--snapshot-mib", "1"]
    node = make_cluster(1, arguments=arguments, env=LONG_REQUEST_TIMEOUT).start()[0]

    def write(_number: int) -> None:
        with closing(Http(node.host, node.port)) as http:
            put_large(http).ok()

    for burst in range(4):
        with ThreadPoolExecutor(12) as pool:
            list(pool.map(write, range(36)))
        file = tmp_path / f"{burst}.raftrec"
        done = run_client(node.address, "record", file)
        if done.code == 0:
            replay(file, "--quiet")
        else:
            assert "compacted" in done.err
