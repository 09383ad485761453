//! Requests that reach a server just as it stops.

use std::io::Write as _;

use tokio::io::AsyncReadExt as _;

use super::*;

const PATIENT: StopNotice = StopNotice {
    within: SOON,
    replaced: false,
};

/// Nothing is awaited between the connect and the stop, so the runtime has not seen the connection.
#[tokio::test]
async fn a_connection_in_the_accept_queue_is_served() {
    let (server, _handler) = serve(options());
    tokio::task::yield_now().await;
    let mut stream = std::net::TcpStream::connect(server.local_addr()).unwrap();
    stream.write_all(&request(ECHO, 1, "").encode()).unwrap();
    server.stop(PATIENT);
    stream.set_nonblocking(true).unwrap();
    let mut raw = Raw::new(tokio::net::TcpStream::from_std(stream).unwrap());
    assert_eq!(raw.receive().await.unwrap().opaque, 1);
}

#[tokio::test]
async fn a_pause_within_a_request_is_not_taken_for_silence() {
    let (server, handler) = serve(options());
    let mut raw = Raw::connect(server.local_addr()).await;
    let mut silent = Raw::connect(server.local_addr()).await;
    let bytes = request(ECHO, 1, "body").encode();
    let (first, last) = bytes.split_at(bytes.len() - 1);
    raw.send(first).await;
    eventually("it is open", || handler.opened.lock().len() == 1).await;
    silent.send_all(&[request(ECHO, 2, "")]).await;
    assert!(silent.receive().await.is_some());
    server.stop(PATIENT);
    // The other connection has been quiet for longer when this one is closed.
    assert_eq!(silent.stream.read(&mut [0]).await.unwrap(), 0);
    raw.send(last).await;
    assert_eq!(raw.receive().await.unwrap().opaque, 1);
    raw.expect_closed().await;
}
