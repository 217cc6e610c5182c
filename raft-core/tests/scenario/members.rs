//! The commands of a scenario that change the cluster's members.
//!
//! | command | does |
//! | --- | --- |
//! | `new n4` | starts a server with an empty disk that waits to be added, and connects it to all |
//! | `change n1 add n4`, with `learner`, `priority=2`, `at=h:1` | asks n1 to add n4 |
//! | `change n1 promote n4`, `change n1 remove n3`, with `force` | other changes |
//! | `change n1 replace n3 n4`, `change n1 priority n3 2`, `change n1 address n3 h:1` | other changes |
//! | `recover n1`, with `unnamed` | makes a new cluster of n1 alone; `unnamed` omits its incarnation |
//! | `join n2` | restarts a server with its disk, to wait until it is added |
//! | `separate n1` | exempts a server from the invariants, because it is to have another history |
//! | `unreachable n1 n2` | tells n1 that its attempt to connect to n2 has failed |
//! | `members`, `members n1` | prints the configuration: of `n1 n2 +n3 -n4`, n3 is a learner, n4 leaves |
//! | `roles`, `roles n1` | prints the roles that an operator sees, in the same way |

use raft_core::consensus::{Change, Configuration, MemberRole, Removed};
use raft_core::log::{NewCluster, rebuild};
use raft_core::replica::{Event, Observation, Replica, Task};
use raft_core::types::{ClusterId, NodeId};

use super::arguments::{Arguments, duration, number};
use super::commands::{Outcome, Scenario};
use super::describe;
use super::disk::LOG;
use super::invariants::Invariants;

impl Scenario {
    /// Runs one of these commands.
    pub(crate) fn membership(&mut self, line: &str, words: &Arguments<'_>) -> Outcome {
        let id = words.node(1)?;
        match words.at(0)? {
            "new" => {
                self.cluster()?.join(&id);
                return Ok(());
            }
            "join" => {
                let cluster = self.cluster()?;
                cluster.node(&id).members.clear();
                cluster.restart(&id);
                return Ok(());
            }
            "recover" => return self.recover(&id, words.at(2) != Ok("unnamed")),
            "separate" => {
                self.cluster()?.node(&id).is_separate = true;
                return Ok(());
            }
            "unreachable" => {
                let peer = words.node(2)?;
                self.cluster()?.observe(&id, Observation::DialFailed { address: format!("{peer}:1"), peer });
                return Ok(());
            }
            _ => {}
        }
        let within =
            words.named.get("within").map_or(Ok(std::time::Duration::from_secs(5)), |t| duration(t))?;
        let change = change(words)?;
        let token = self.request(line)?;
        let cluster = self.cluster()?;
        let deadline = cluster.now + within;
        cluster.step(&id, Event::Administer { token, deadline, task: Task::Change(change) });
        Ok(())
    }

    /// Makes a new cluster from one remaining member, as `raft-server recover` does.
    fn recover(&mut self, id: &NodeId, is_named: bool) -> Outcome {
        let cluster = self.cluster()?;
        let node = cluster.node(id);
        let old = node.disk.durable(id).ok_or("its disk is empty")?;
        cluster.wipe(id);
        let node = cluster.node(id);
        let incarnations = [(id.clone(), node.incarnation)].into();
        let configuration = Configuration::new([id.clone()]);
        let configuration = if is_named { configuration.naming(&incarnations) } else { configuration };
        let cluster_id = ClusterId(8);
        let term = old.hard_state.term;
        let to = NewCluster { cluster_id, configuration, incarnations, term };
        for batch in rebuild(old.old_log(), id, &to, LOG).map_err(|error| error.to_string())? {
            node.disk.apply_all(&batch);
        }
        node.members = vec![id.clone()];
        node.recovered_from = old.identity.cluster_id;
        // The invariants hold within one cluster.
        cluster.invariants = Invariants::default();
        Ok(())
    }
}

fn change(words: &Arguments<'_>) -> Result<Change, String> {
    let id = words.node(3)?;
    let address = |id: &NodeId| words.named.get("at").map_or(format!("{id}:1"), |at| (*at).to_owned());
    let has = |word: &str| words.plain[3..].contains(&word);
    let small = |text: &str| u8::try_from(number(text)?).map_err(|error| error.to_string());
    Ok(match words.at(2)? {
        "add" => Change::Add {
            address: address(&id),
            id,
            learner_only: has("learner"),
            priority: words.named.get("priority").map_or(Ok(0), |text| small(text))?,
        },
        "promote" => Change::Promote { id },
        "remove" => Change::Remove { id, force: has("force") },
        "replace" => {
            let new = words.node(4)?;
            Change::Replace { old: id, address: address(&new), new }
        }
        "priority" => Change::SetPriority { id, priority: small(words.at(4)?)? },
        "address" => Change::SetAddress { id, address: words.at(4)?.to_owned() },
        other => return Err(format!("{other} is no change")),
    })
}

/// Shows what one of the last two commands prints.
pub(crate) fn look(verb: &str, replica: &Replica) -> String {
    if verb == "roles" { roles(replica) } else { of(replica) }
}

/// Shows the configuration in effect on a server, and whether it is committed.
fn of(replica: &Replica) -> String {
    let consensus = replica.consensus();
    let is_committed = consensus.configuration_index() <= consensus.commit_index();
    let index = consensus.configuration_index();
    let committed = if is_committed { "" } else { ", not committed" };
    let removed = match consensus.removed() {
        None => String::new(),
        Some(Removed::ByLog(_)) => "; it was removed".into(),
        Some(Removed::ToldBy(peer, _)) => format!("; {peer} says that it was removed"),
    };
    format!("{} at {index}{committed}{removed}", describe::configuration(consensus.configuration()))
}

/// Shows the members with the roles that an operator may rely on.
fn roles(replica: &Replica) -> String {
    let consensus = replica.consensus();
    let shown = |id: &NodeId| match consensus.role_of(id) {
        Some(MemberRole::Voter) => id.to_string(),
        Some(MemberRole::Learner) => format!("+{id}"),
        Some(MemberRole::Leaving) => format!("-{id}"),
        None => format!("no {id}"),
    };
    let members: Vec<String> = consensus.configuration().members().map(|(id, _)| shown(id)).collect();
    let waits = if consensus.awaits_its_vote() { ", waits for its vote" } else { "" };
    format!("sees {}{waits}", members.join(" "))
}
