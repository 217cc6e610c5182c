"""The next release of the hall, which accepts coupons."""

from __future__ import annotations

from hall import Hall
from raft_py import replicated


class HallV2(Hall):
    version = 2

    def __init__(self) -> None:
        super().__init__()
        self.coupons: dict[int, str] = {}

    @replicated(added={"coupon": 2})
    def buy(self, seat: int, user: str, coupon: str | None = None) -> bool:
        is_sold = super().buy(seat, user)
        if is_sold and coupon is not None:
            self.coupons[seat] = coupon
        return is_sold
