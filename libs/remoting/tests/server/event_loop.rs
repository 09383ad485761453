//! Connections that move between the server's runtime and an event loop.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::{
    Client, ClientError, Connection, EventLoop, Handler, Responder, Server, StopNotice,
};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::common::{DROP, ECHO, KEEP, LARGE, SOON, eventually, request};
use crate::tls::{client, settings, unverified, with_tls};

const LOOP: &str = "event-loop";
/// Answered like `ECHO`, but not suitable for the loop.
const OTHER: i32 = 100;

/// Responds with the request's body, and with the name of the handling thread as the remark.
struct Telling {
    event_loop: EventLoop,
    kept: Mutex<Vec<Responder>>,
    closed: Mutex<usize>,
}

impl Handler for Telling {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        let mut response = RemotingCommand::success().with_body(request.body);
        response.remark = std::thread::current().name().map(str::to_owned);
        match request.code {
            KEEP => self.kept.lock().push(responder),
            DROP => drop(responder),
            LARGE => responder.reply(response.with_body(vec![7; 1 << 20])),
            _ => responder.reply(response),
        }
    }

    fn event_loop(&self, request: &RemotingCommand) -> Option<&EventLoop> {
        (request.code != OTHER).then_some(&self.event_loop)
    }

    fn closed(&self, _: &Connection) {
        *self.closed.lock() += 1;
    }
}

/// A server whose loop takes one connection.
struct Fixture {
    server: Server,
    handler: Arc<Telling>,
    runtime: Option<Runtime>,
}

impl Fixture {
    fn start() -> Fixture {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name(LOOP).enable_all();
        let runtime = builder.build().unwrap();
        let handler = Arc::new(Telling {
            event_loop: EventLoop::new(runtime.handle().clone(), 1),
            kept: Mutex::default(),
            closed: Mutex::default(),
        });
        let options = with_tls(&settings(&[]).acceptor().unwrap());
        let server = Server::bind(options, Arc::clone(&handler) as Arc<dyn Handler>).unwrap();
        Fixture {
            server,
            handler,
            runtime: Some(runtime),
        }
    }

    async fn connect(&self, client: &Client) -> Connection {
        let address = self.server.local_addr().to_string();
        client.connection(&address).await.unwrap()
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

async fn runs_on_loop(connection: &Connection, code: i32, body: &[u8]) -> bool {
    let response = connection.request(request(code, 0, body), SOON);
    let response = response.await.unwrap();
    assert!(code == LARGE || response.body.to_bytes() == body);
    response.remark.as_deref() == Some(LOOP)
}

async fn join_loop(connection: &Connection) {
    let joined = async { while !runs_on_loop(connection, ECHO, b"x").await {} };
    timeout(SOON, joined).await.expect("never moved");
}

#[tokio::test]
async fn only_short_work_runs_on_the_loop() {
    for tls in [None, Some(unverified())] {
        let (fixture, client) = (Fixture::start(), client(tls));
        let connection = fixture.connect(&client).await;
        assert!(!runs_on_loop(&connection, ECHO, b"first").await);
        join_loop(&connection).await;
        assert!(!runs_on_loop(&connection, OTHER, b"other").await);
        join_loop(&connection).await;
        assert!(!runs_on_loop(&connection, ECHO, &[1; 17 * 1024]).await);
        join_loop(&connection).await;
        // The request is small, but its response takes the connection home.
        assert!(runs_on_loop(&connection, LARGE, b"").await);
        assert!(!runs_on_loop(&connection, ECHO, b"after").await);
        join_loop(&connection).await;
        connection.send_oneway(request(ECHO, 0, "")).unwrap();
        assert!(!runs_on_loop(&connection, ECHO, b"after a one-way request").await);
        join_loop(&connection).await;
        let mut response = request(ECHO, -1, "");
        response.flag = RemotingCommand::success().flag;
        connection.send_response(response).unwrap();
        assert!(!runs_on_loop(&connection, ECHO, b"after a response").await);
        join_loop(&connection).await;
        let rejected = connection.request(request(DROP, 0, ""), SOON).await;
        assert_ne!(rejected.unwrap().code, 0);
        assert!(!runs_on_loop(&connection, ECHO, b"after a rejection").await);
    }
}

#[tokio::test]
async fn a_full_loop_takes_the_next_connection_when_one_closes() {
    let (fixture, clients) = (Fixture::start(), [client(None), client(None)]);
    let first = fixture.connect(&clients[0]).await;
    let second = fixture.connect(&clients[1]).await;
    join_loop(&first).await;
    let joined = timeout(Duration::from_millis(300), join_loop(&second));
    assert!(joined.await.is_err());
    first.close();
    join_loop(&second).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moves_lose_no_request_of_concurrent_callers() {
    for tls in [None, Some(unverified())] {
        let (fixture, client) = (Fixture::start(), client(tls));
        let connection = fixture.connect(&client).await;
        let mut callers = JoinSet::new();
        for caller in 0..3_u8 {
            let connection = connection.clone();
            callers.spawn(async move {
                for nth in 0_usize.. {
                    runs_on_loop(&connection, ECHO, &vec![caller; nth * 997 % 9000]).await;
                }
            });
        }
        for code in [OTHER, LARGE].repeat(5) {
            join_loop(&connection).await;
            runs_on_loop(&connection, code, b"").await;
        }
        assert!(callers.try_join_next().is_none(), "a caller failed");
    }
}

#[tokio::test]
async fn a_stopping_server_responds_to_requests_that_the_loop_has_read() {
    let (fixture, client) = (Fixture::start(), client(None));
    let connection = fixture.connect(&client).await;
    join_loop(&connection).await;
    let respond = async {
        eventually("it is kept", || fixture.handler.kept.lock().len() == 1).await;
        fixture.server.stop(StopNotice::AT_ONCE);
        tokio::time::sleep(Duration::from_millis(50)).await;
        let responder = fixture.handler.kept.lock().remove(0);
        responder.reply(RemotingCommand::success());
        fixture.server.shutdown().await;
    };
    let (response, ()) = tokio::join!(connection.request(request(KEEP, 0, ""), SOON), respond);
    assert_eq!(response.unwrap().code, 0);
}

#[tokio::test]
async fn a_loop_that_ends_closes_its_connections() {
    let (mut fixture, client) = (Fixture::start(), client(None));
    let connection = fixture.connect(&client).await;
    join_loop(&connection).await;
    let runtime = fixture.runtime.take();
    runtime.unwrap().shutdown_background();
    eventually("it is closed", || *fixture.handler.closed.lock() == 1).await;
    let failed = connection.request(request(ECHO, 0, ""), SOON).await;
    assert!(matches!(failed, Err(ClientError::Closed { .. })));
    timeout(SOON, fixture.server.shutdown()).await.unwrap();
}
