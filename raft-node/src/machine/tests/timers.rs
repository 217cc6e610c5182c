use std::time::Duration;

use bytes::Bytes;
use raft_core::types::{NodeId, Time};

use super::{TIMEOUT, patient, until};
use crate::NodeBuilder;
use crate::machine::{Committed, Machine, StateMachine};
use crate::settings::config::Config;

const TIMER_DELAY: Duration = Duration::from_millis(30);

/// Fires a timer once, some time after each command `set`.
#[derive(Default)]
struct TimerMachine {
    now: Time,
    is_set: bool,
    due: Option<Time>,
    rang: u32,
}

impl StateMachine for TimerMachine {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        for committed in batch {
            self.is_set = committed.command == "set";
            self.rang += u32::from(committed.command == "ring");
            self.due = self.is_set.then(|| self.now + TIMER_DELAY);
        }
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, _: &Bytes) -> Bytes {
        self.rang.to_string().into()
    }

    fn time_is(&mut self, now: Time) {
        assert!(now >= self.now);
        self.now = now;
    }

    fn restart_timers(&mut self) {
        self.due = self.is_set.then(|| self.now + TIMER_DELAY);
    }

    fn next_due(&self) -> Option<Time> {
        self.due
    }

    fn due(&mut self) -> Option<Bytes> {
        self.due.take_if(|due| *due <= self.now).map(|_| Bytes::from_static(b"ring"))
    }
}

#[test]
fn a_timer_of_a_state_machine_adds_its_command_to_the_log() {
    let machine = Machine::new("alarm", TimerMachine::default());
    let node = NodeBuilder::new(Config::for_tests(NodeId::new("a").unwrap()))
        .start_blocking(machine, patient())
        .unwrap();
    for times in ["1", "2"] {
        node.store().with_timeout(TIMEOUT).propose(None, Bytes::from_static(b"set")).unwrap();
        until("it rings", || node.store().with_timeout(TIMEOUT).query(None, Bytes::new()).unwrap() == times);
        std::thread::sleep(3 * TIMER_DELAY);
        assert_eq!(node.store().with_timeout(TIMEOUT).query(None, Bytes::new()).unwrap(), times);
    }
}
