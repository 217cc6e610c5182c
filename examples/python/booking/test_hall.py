"""Run `pytest` in this directory. The package provides the fixture `raft_cluster`."""

import pytest
from hall import Hall
from hall_v2 import HallV2
from raft_py import BadRequestError, changes, latest


def test_a_hold_expires_after_a_failover(raft_cluster, tmp_path):
    cluster = raft_cluster(shared={"hall": Hall}, data_dir=tmp_path, request_timeout=30)
    cluster.shared[0]["hall"].hold(7, "ann", seconds=1)
    cluster.crash(cluster.leader)
    hall = cluster.shared[cluster.leader]["hall"]
    for has_changed in changes(hall, timeout=30):
        if not has_changed or 7 not in latest(hall).owners:
            break
    assert [event["kind"] for event in hall.events] == ["held", "expired"]


def test_coupons_wait_for_the_last_node(raft_cluster, tmp_path):
    cluster = raft_cluster(shared={"hall": Hall}, data_dir=tmp_path, request_timeout=30)
    cluster.restart(0, shared={"hall": HallV2})
    hall = cluster.shared[0]["hall"]
    hall.hold(7, "ann", seconds=600)
    with pytest.raises(BadRequestError):
        hall.buy(7, "ann", coupon="half")
    cluster.restart(1, shared={"hall": HallV2})
    cluster.restart(2, shared={"hall": HallV2})
    assert hall.buy(7, "ann", coupon="half")
