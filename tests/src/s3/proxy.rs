//! An HTTP proxy in front of the S3 server, which counts, delays and breaks requests.

use std::collections::HashMap;
use std::io::{BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use super::http::{Message, Pipe};
use crate::ports::free_port;
use crate::wait::{pause, wait_for};

const UNAVAILABLE: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n";
const SLOW_DOWN: &[u8] =
    b"HTTP/1.1 503 Slow Down\r\nContent-Length: 36\r\n\r\n<Error><Code>SlowDown</Code></Error>";
/// A throttling proxy rejects one of this many requests, as S3 does while it scales up.
const THROTTLED_EVERY: u64 = 11;

/// What happens to every request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// It is served.
    #[default]
    Healthy,
    /// It waits until the mode changes.
    Stalled,
    /// It gets the status 503.
    Failing,
    /// It takes effect, and its connection is closed without a response.
    LosingResponses,
}

/// Where a [`Trap`] holds a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Before the server. Once released, it takes effect even if its sender is dead.
    Request,
    /// After it has taken effect.
    Response,
}

/// Sums since the start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    /// Requests that have arrived.
    pub requests: u64,
    /// Bytes of packs that the server has stored.
    pub uploaded: u64,
    /// Bytes of packs that it has returned.
    pub downloaded: u64,
}

#[derive(Debug, Default)]
struct State {
    mode: Mode,
    delay: Duration,
    counts: Counts,
    /// The method and stage of the next request for a pack that is to be held.
    armed: Option<(&'static str, Stage)>,
    /// The path of the request that is being held.
    held: Option<String>,
    /// Responses by path and range, while the proxy remembers them.
    remembered: Option<HashMap<String, Arc<Message>>>,
    is_closed: bool,
    throttles: bool,
    throttled_until: Option<Instant>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.lock());
        self.changed.notify_all();
    }

    fn wait_while(&self, holds: impl Fn(&State) -> bool) -> MutexGuard<'_, State> {
        let waits = |state: &mut State| holds(state) && !state.is_closed;
        let waited = self.changed.wait_while(self.lock(), waits);
        waited.unwrap_or_else(PoisonError::into_inner)
    }

    fn pass(&self, request: &Message, stage: Stage) {
        let (method, path, mut state) = (request.word(0), request.word(1), self.lock());
        if path.contains("/pack/") && state.armed == Some((method, stage)) {
            (state.armed, state.held) = (None, Some(path.to_owned()));
            drop(state);
            drop(self.wait_while(|state| state.held.as_deref() == Some(path)));
        }
    }
}

/// Listens on loopback until it is dropped.
#[derive(Debug)]
pub struct Proxy {
    shared: Arc<Shared>,
    pub(super) port: u16,
}

/// Holds one request until it is dropped.
#[derive(Debug)]
pub struct Trap<'a>(&'a Shared);

impl Trap<'_> {
    /// Waits for the request, and returns its path.
    pub fn wait(&self) -> Result<String> {
        let (within, step) = (Duration::from_secs(60), Duration::from_millis(5));
        wait_for("a request to hold", within, step, || {
            self.0.lock().held.clone()
        })
    }
}

impl Drop for Trap<'_> {
    fn drop(&mut self) {
        self.0.change(|it| (it.armed, it.held) = (None, None));
    }
}

impl Proxy {
    pub(super) fn start(server: u16, throttles: bool) -> Result<Proxy> {
        let (port, shared) = (free_port()?, Arc::<Shared>::default());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
        shared.lock().throttles = throttles;
        let own = Arc::clone(&shared);
        std::thread::spawn(move || {
            let clients = listener.incoming().flatten();
            for client in clients.take_while(|_| !own.lock().is_closed) {
                let shared = Arc::clone(&own);
                // An error closes the connection, which is how the client learns of it.
                std::thread::spawn(move || relay(&client, server, &shared).ok());
            }
        });
        Ok(Proxy { shared, port })
    }

    /// Applies from now on, and to stalled requests.
    pub fn set_mode(&self, mode: Mode) {
        self.shared.change(|state| state.mode = mode);
    }

    /// Rejects all requests with `SlowDown` for some time.
    pub fn throttle(&self, time: Duration) {
        self.shared.lock().throttled_until = Some(Instant::now() + time);
    }

    /// Adds this time to every request.
    pub fn set_delay(&self, delay: Duration) {
        self.shared.change(|state| state.delay = delay);
    }

    /// While this is on, a repeated read of a pack is served from the proxy's memory. That stands
    /// for a server on another host, which takes none of the brokers' CPU time.
    pub fn set_remembering(&self, is_on: bool) {
        self.shared
            .change(|state| state.remembered = is_on.then(HashMap::new));
    }

    /// Holds the next request of this method for a pack.
    pub fn trap(&self, method: &'static str, stage: Stage) -> Trap<'_> {
        self.shared.change(|it| it.armed = Some((method, stage)));
        Trap(&self.shared)
    }

    /// See [`Counts`].
    pub fn counts(&self) -> Counts {
        self.shared.lock().counts
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.change(|state| state.is_closed = true);
        // Wakes the listener's thread.
        drop(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)));
    }
}

fn relay(mut client: &TcpStream, server: u16, shared: &Shared) -> Result<()> {
    let server = &TcpStream::connect((Ipv4Addr::LOCALHOST, server))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut requests, mut responses) = (BufReader::new(client), BufReader::new(server));
    let pipe = Pipe::new()?;
    loop {
        let request = Message::read(&mut requests, true)?;
        shared.lock().counts.requests += 1;
        let state = shared.wait_while(|state| state.mode == Mode::Stalled);
        let (mode, delay) = (state.mode, state.delay);
        let is_throttled = state.throttles && state.counts.requests.is_multiple_of(THROTTLED_EVERY)
            || state.throttled_until > Some(Instant::now());
        drop(state);
        pause(delay);
        if mode == Mode::Failing || is_throttled {
            client.write_all(if is_throttled { SLOW_DOWN } else { UNAVAILABLE })?;
            continue;
        }
        shared.pass(&request, Stage::Request);
        let (path, range) = (request.word(1), request.header("range").unwrap_or_default());
        let key = format!("{} {path} {range}", request.word(0));
        let remembers = shared.lock().remembered.is_some();
        let known = (shared.lock().remembered.as_ref()).and_then(|it| it.get(&key).cloned());
        // The length of a body that is still in the server's connection.
        let mut unread = 0;
        let response = match known {
            Some(response) => response,
            None => {
                request.write(&mut { server })?;
                let response = Message::read_head(&mut responses)?;
                let streams = !remembers && (request.word(0), response.word(1)) == ("GET", "206");
                Arc::new(match response.header("content-length") {
                    Some(length) if streams => {
                        unread = length.parse()?;
                        response
                    }
                    _ => response.read_body(&mut responses, request.word(0) != "HEAD")?,
                })
            }
        };
        if remembers
            && let (Some(remembered), "206") = (&mut shared.lock().remembered, response.word(1))
        {
            remembered.insert(key, Arc::clone(&response));
        }
        if request.word(1).contains("/pack/") && response.word(1).starts_with('2') {
            let counts = &mut shared.lock().counts;
            counts.uploaded += request.body.len() as u64;
            counts.downloaded += (response.body.len() + unread) as u64;
        }
        shared.pass(&request, Stage::Response);
        if mode == Mode::LosingResponses {
            bail!("the response is lost");
        }
        response.write(&mut client)?;
        pipe.pass(&mut responses, client, unread)?;
    }
}
