//! A whole cluster in one thread: servers, disks, network and clients, with one queue of future events.

mod aside;
mod chaos;
mod clients;
mod clock;
mod coming;
mod disaster;
mod election;
mod ending;
mod etcd;
mod filming;
mod leases;
mod members;
mod memory;
mod network;
mod node;
mod objects;
mod operators;
mod played;
mod process;
mod queue;
mod recording;
mod releases;
mod rollback;
mod settings;
mod traffic;
mod transactions;

use raft_core::replica::MAX_ANSWER_BYTES;
use raft_core::types::{NodeId, Time};

use crate::Options;
use crate::checks::Checks;
use crate::dice::Dice;
use crate::disk::Death;
use crate::fault::{Fault, Faults};
use crate::film::Camera;
use crate::history::History;
use crate::leases::Times;
use crate::objects::Objects;
use crate::plan::Plan;
use crate::report::Counts;
use crate::tested::Tested;
use crate::trace::Trace;
use clients::Clients;
use coming::Coming;
use disaster::Disaster;
use etcd::EtcdClients;
use network::Network;
use node::Node;
use operators::Operators;
pub(crate) use played::{Act, Deed, Past};
use queue::Queue;

/// A run with more events than this counts as endless.
const MOST_EVENTS: u64 = 3_000_000;

pub(crate) struct World {
    plan: Plan,
    now: Time,
    queue: Queue<Coming>,
    nodes: Vec<Node>,
    network: Network,
    clients: Clients,
    etcd: EtcdClients,
    /// A user's state machine. `None` if the servers have the key-value store.
    tested: Option<Tested>,
    objects: Objects,
    /// The object that hangs everywhere at the end of the run. Clients leave it alone.
    outrun: Option<usize>,
    operators: Operators,
    history: History,
    faults: Faults,
    checks: Checks,
    trace: Trace,
    counts: Counts,
    /// Random numbers for the network.
    traffic_dice: Dice,
    /// Random numbers for servers and disks.
    process_dice: Dice,
    /// Random numbers for recordings.
    recording_dice: Dice,
    /// Random numbers for releases.
    release_dice: Dice,
    /// Random numbers for the settings of processes. `None` if all have the same.
    settings_dice: Option<Dice>,
    /// Present if disks may be replaced at any time.
    disaster: Option<Disaster>,
    /// Whether this world makes recordings. They do not contain the answers of a state machine on another
    /// thread.
    is_recorded: bool,
    times: Times,
    /// When leases may last have begun anew: a server became leader, or a forwarded write arrived, however
    /// late.
    leases_since: Time,
    /// When all faults stopped, if they have.
    healed_at: Option<Time>,
    /// A server may still be stopping until then.
    stops_until: Time,
    /// Messages of a server with damaged memory may still arrive until then.
    wrong_until: Time,
    /// Whether a user of the playground takes the place of clients and faults.
    is_played: bool,
    camera: Option<Camera>,
}

impl World {
    pub(crate) fn new(seed: u64, plan: Plan, options: &Options, tested: Option<Tested>) -> World {
        let id = |at| NodeId::new(&format!("n{}", at + 1)).expect("a valid id");
        let mut recording_dice = Dice::stream(seed, "recording");
        let machines = plan.servers + plan.spares;
        let nodes: Vec<Node> = (0..machines).map(|at| Node::new(at, id(at), at < plan.servers)).collect();
        World {
            now: Time::ZERO,
            queue: Queue::new(),
            network: Network::new(machines),
            clients: Clients::new(seed, plan.clients, options.operations.unwrap_or(plan.operations)),
            etcd: EtcdClients::new(seed),
            objects: Objects::none(),
            outrun: None,
            operators: Operators::default(),
            history: History::default(),
            faults: Faults::draw(seed, &options.without),
            checks: Checks::new(&nodes.iter().map(|node| node.id.clone()).collect::<Vec<NodeId>>()),
            trace: Trace::new(options.wants_story),
            counts: Counts::default(),
            traffic_dice: Dice::stream(seed, "traffic"),
            process_dice: Dice::stream(seed, "processes"),
            is_recorded: tested.is_none() && recording_dice.one_in(4) && plan.answers_late == 0,
            recording_dice,
            release_dice: Dice::stream(seed, "releases"),
            settings_dice: None,
            disaster: None,
            times: Times::default(),
            leases_since: Time::ZERO,
            healed_at: None,
            stops_until: Time::ZERO,
            wrong_until: Time::ZERO,
            is_played: false,
            camera: None,
            nodes,
            plan,
            tested,
        }
    }

    /// Draws the world of a seed.
    pub(crate) fn of_seed(seed: u64, options: &Options) -> World {
        let mut plan = Plan::draw(seed);
        let objects = Objects::draw(seed, &mut plan);
        World { settings_dice: settings::draw(seed), ..World::new(seed, plan, options, None).with(objects) }
    }

    pub(crate) fn forcing(mut self, faults: &[Fault]) -> World {
        faults.iter().for_each(|fault| self.faults.force(*fault));
        self
    }

    /// Puts objects beside the store. Recordings do not contain their answers.
    pub(crate) fn with(mut self, objects: Objects) -> World {
        self.is_recorded &= objects.is_empty();
        self.history.may_forget = objects.answer_bytes < MAX_ANSWER_BYTES;
        World { objects, ..self }
    }

    fn begin(&mut self) {
        self.begin_etcd();
        self.draw_releases();
        self.clients.use_transactions(self.may_use_transactions());
        if self.plan.acquainted {
            self.acquaint(|_| Vec::new());
        }
        for at in 0..self.plan.servers {
            self.start(at);
        }
        for client in 0..self.clients.count() {
            self.queue.put(self.now, Coming::Ask { client });
        }
        self.queue.put(Time::from_micros(self.plan.chaos_every), Coming::Chaos);
        self.film_machines();
    }

    /// Runs the seed from beginning to end. Panics if a check fails.
    pub(crate) fn run(&mut self) {
        self.begin();
        let turmoil_ends = Time::ZERO + self.plan.turmoil;
        let are_done = |world: &World| world.clients.are_done() && world.etcd.are_done();
        while self.queue.next_at().is_some_and(|at| at <= turmoil_ends) && !are_done(self) {
            self.next();
        }
        if self.tested.is_some() {
            // So every run restores a snapshot at least once.
            self.crash(self.plan.servers - 1, Death::Process);
        }
        self.end_well();
    }

    /// Processes the next event.
    fn next(&mut self) {
        let Some((at, what)) = self.queue.take() else { return };
        assert!(at >= self.now, "Time: it went back");
        self.now = at;
        self.counts.events += 1;
        assert!(self.counts.events < MOST_EVENTS, "Progress: the run does not come to an end");
        match what {
            Coming::Wake { at, life } => self.wake(at, life),
            Coming::Arrival { from, to, stream, is_late, packet } => {
                self.arrive(from, to, stream, is_late, &packet);
            }
            Coming::Dial { from, to, life } => self.dial(from, to, life),
            Coming::Ended { from, to, life, stream, process_died } => {
                self.ended(from, to, life, stream, process_died);
            }
            Coming::DiskDone { at, life, seq } => self.disk_done(at, life, seq),
            Coming::AsideDone { at, life, seq, op } => self.aside_done(at, life, seq, &op),
            Coming::DiskHasRoom { at, life } => self.disk_has_room(at, life),
            Coming::ObjectsAnswer { at, life } => self.objects_answer(at, life),
            Coming::Start { at, life } if self.nodes[at].life == life && !self.nodes[at].is_up() => {
                self.start(at)
            }
            Coming::Kill { at, life } if self.nodes[at].life == life => self.crash(at, Death::Process),
            Coming::Start { .. } | Coming::Kill { .. } => {}
            Coming::Cut { number } => self.switch_cut(number),
            Coming::Chaos => self.chaos(),
            Coming::Etcd { client } => self.etcd_turn(client),
            Coming::Ask { client } => self.ask(client),
            Coming::Request { attempt } => self.request(attempt),
            Coming::Repeat { attempt } => self.repeat(attempt),
            Coming::Heard { attempt, answer } => self.hear(attempt, answer),
        }
        self.film_machines();
    }

    fn now_tell(&mut self, line: impl FnOnce() -> String) {
        self.trace.tell(self.now, line);
    }

    /// Returns the numbers of the run so far.
    pub(crate) fn counts(&self) -> Counts {
        let (operations, answered) = self.history.count();
        Counts {
            seeds: 1,
            micros: self.now.as_micros(),
            operations,
            answered,
            fired: self.faults.fired().clone(),
            trace: self.trace.hash(),
            ..self.counts.clone()
        }
    }

    pub(crate) fn take_story(&mut self) -> Vec<String> {
        self.trace.take_story()
    }
}
