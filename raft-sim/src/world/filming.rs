//! Shows a world to the playground's camera, if it has one.

use raft_core::types::Time;

use super::World;
use crate::film::{Camera, Film, Machine, Shot};

impl World {
    /// Films everything from now on.
    pub(crate) fn film_with(&mut self, camera: Camera) {
        for node in &self.nodes {
            camera.borrow_mut().position(&node.id);
        }
        self.camera = Some(camera);
    }

    /// Calls `note` with the film, unless there is none or it is complete.
    pub(super) fn film(&self, note: impl FnOnce(&mut Film)) {
        let Some(mut film) = self.camera.as_ref().map(|camera| camera.borrow_mut()) else { return };
        if film.reach(self.now) {
            note(&mut film);
        }
    }

    /// Calls `note` with the film and a running server, unless there is no film.
    pub(super) fn film_server(&self, at: usize, note: impl FnOnce(&mut Film, Shot<'_>)) {
        let node = &self.nodes[at];
        let (Some(camera), Some(replica)) = (&self.camera, &node.replica) else { return };
        let shot = Shot {
            replica,
            run: node.life,
            now: self.now,
            local: node.clock.read(self.now),
            deadline: node.clock.when(replica.consensus().election_deadline(), Time::ZERO),
        };
        note(&mut camera.borrow_mut(), shot);
    }

    /// Notes that no single step is to blame if a check fails from now on.
    pub(super) fn film_the_end(&self) {
        self.film(|film| film.tell(None, "The run is over. All answers to clients are checked.".to_owned()));
        self.camera.iter().for_each(|camera| camera.borrow_mut().forget_latest_event());
    }

    /// Films the state of all machines, and of the network between them.
    pub(super) fn film_machines(&self) {
        self.film(|film| {
            for node in self.nodes.iter().filter(|node| node.is_in_use) {
                let machine = Machine {
                    up: node.is_up(),
                    paused: node.is_up() && node.paused_until > self.now,
                    empty: node.disk.safe().is_empty(),
                    full: node.is_full,
                    recovering: node.missing.is_some(),
                    slow: self.network.is_slow(node.at),
                    cut: (0..self.nodes.len()).filter(|to| self.network.is_cut(node.at, *to)).collect(),
                };
                // Acts are told in their own words.
                let Some(before) = film.machine(node.at, &machine).filter(|_| !self.is_played) else {
                    continue;
                };
                for (happens, what) in [
                    (before.up && !machine.up, "goes down"),
                    (!before.empty && machine.empty, "loses its disk"),
                    (!before.up && machine.up, "starts"),
                ] {
                    if happens {
                        film.tell(Some(node.at), format!("{} {what}.", node.id));
                    }
                }
            }
        });
    }
}
