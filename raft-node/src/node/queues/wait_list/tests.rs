use super::*;

const NOBODY: [u32; 0] = [];

/// Returns a list with idle waiters that have the numbers from 0.
fn list_of(count: u32) -> (WaitList<u32>, Vec<Ticket>) {
    let mut list = WaitList::default();
    let tickets = (0..count).map(|number| list.add(false, number)).collect();
    (list, tickets)
}

fn woken(list: &mut WaitList<u32>) -> Vec<u32> {
    let mut all = Vec::new();
    list.wake(|number| all.push(number));
    all
}

/// Updates the list, and returns the waiters that this wakes.
fn apply(list: &mut WaitList<u32>, waiting: u64, taken: u64) -> Vec<u32> {
    list.update(waiting, taken, Time::ZERO);
    woken(list)
}

fn time_out(list: &mut WaitList<u32>) -> Vec<u32> {
    list.time_out(list.deadline().unwrap());
    woken(list)
}

#[test]
fn each_job_wakes_one_waiter_in_order() {
    let (mut list, _) = list_of(5);
    assert_eq!(apply(&mut list, 2, 0), [0, 1]);
    assert_eq!(apply(&mut list, 1, 1), NOBODY);
    // A claim and a put leave the count unchanged.
    assert_eq!(apply(&mut list, 1, 1), [2]);
    assert_eq!(apply(&mut list, 0, 1), NOBODY);
    assert_eq!(list.deadline(), None);
}

#[test]
fn each_timeout_wakes_twice_as_many_until_a_claim() {
    let (mut list, _) = list_of(10);
    assert_eq!(apply(&mut list, 1, 0), [0]);
    assert_eq!(list.deadline(), Some(Time::ZERO + CLAIM_TIMEOUT));
    assert_eq!(time_out(&mut list), [1, 2]);
    assert_eq!(time_out(&mut list), [3, 4, 5, 6]);
    assert_eq!(apply(&mut list, 0, 1), NOBODY);
    assert_eq!(apply(&mut list, 1, 0), [7]);
}

#[test]
fn a_cancelled_waiter_passes_its_turn_on() {
    let (mut list, tickets) = list_of(4);
    list.remove(tickets[0], false);
    assert_eq!(apply(&mut list, 1, 0), [1]);
    list.remove(tickets[1], false);
    assert_eq!(woken(&mut list), [2]);
    list.remove(tickets[2], true);
    assert_eq!(woken(&mut list), NOBODY);
}

#[test]
fn a_busy_waiter_needs_a_timeout_or_more_than_four_jobs() {
    let mut list = WaitList::default();
    list.add(true, 0);
    list.add(true, 1);
    list.add(false, 2);
    assert_eq!(apply(&mut list, 4, 0), [2]);
    assert_eq!(apply(&mut list, 5, 0), [0, 1]);
    list.add(true, 3);
    assert_eq!(apply(&mut list, 1, 4), NOBODY);
    assert_eq!(time_out(&mut list), [3]);
}

#[test]
fn a_list_without_waiters_is_unused_after_its_timeout() {
    let (mut list, tickets) = list_of(1);
    assert_eq!(apply(&mut list, 1, 0), [0]);
    list.remove(tickets[0], true);
    assert!(!list.is_unused());
    assert_eq!(time_out(&mut list), NOBODY);
    assert!(list.is_unused());
}
