//! A client without permission. No fault may let its sends in, not even on a member that has lost
//! its users and policies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::calls::{self, PATIENCE, response};
use crate::figures::say;
use crate::secure::{APPLICATION, FORBIDDEN, signed};
use crate::subject::Subject;
use crate::wait::pause;
use crate::wire::Connection;

const EVERY: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    denied: AtomicUsize,
}

/// Sends through every member until it is finished or dropped.
pub struct Intruder {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Intruder {
    /// Creates the forbidden topic and starts sending to it.
    pub fn start(subject: &mut dyn Subject) -> Result<Intruder> {
        subject.create_topic(FORBIDDEN, 1)?;
        let shared = Arc::<Shared>::default();
        let spawn = |address: String| {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || intrude(&address, &shared))
        };
        let threads = subject.addresses().into_iter().map(spawn).collect();
        Ok(Intruder { shared, threads })
    }

    /// An error if a send was stored, or if none was denied.
    pub fn finish(self, address: &str) -> Result<()> {
        let denied = self.shared.denied.load(Ordering::Relaxed);
        drop(self);
        let stored = calls::max_offset(&mut Connection::open(address)?, FORBIDDEN, 0)?;
        say(format!("  sends without permission: {denied} denied"));
        ensure!(stored == 0, "{stored} sends without permission are stored");
        ensure!(denied > 0, "no send was denied");
        Ok(())
    }
}

impl Drop for Intruder {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().ok(); // a panic has been printed already
        }
    }
}

fn intrude(address: &str, shared: &Shared) {
    // A user whom a policy denies the topic, and one who does not exist.
    let requests = [APPLICATION, ("nobody", "guess")].map(|(user, password)| {
        signed(calls::send_request(FORBIDDEN, 0, "", b"x"), user, password)
    });
    for request in requests.iter().cycle() {
        if shared.stop.load(Ordering::Relaxed) {
            return;
        }
        let reply = Connection::open(address).and_then(|mut it| it.call(request, PATIENCE));
        if reply.is_ok_and(|reply| reply.code == response::NO_PERMISSION) {
            shared.denied.fetch_add(1, Ordering::Relaxed);
        }
        pause(EVERY);
    }
}
