use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::mpsc;
use std::time::SystemTime;

use futures::TryStreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::Error;

fn directory(root: &Path) -> Bucket {
    let url = format!("file://{}", root.display());
    let location = Location {
        url,
        ..Location::default()
    };
    location.open().unwrap()
}

async fn names(bucket: &Bucket, directory: &str) -> Vec<String> {
    let listed = bucket.list(directory).map_ok(|it| it.name);
    let mut names: Vec<_> = listed.try_collect().await.unwrap();
    names.sort();
    names
}

#[tokio::test]
async fn a_directory_stores_objects_for_its_owner_only() {
    let root = tempfile::tempdir().unwrap();
    let bucket = directory(root.path());
    let parts = vec!["ab".into(), "cd".into()];
    bucket.put("id/a/1", Vec::clone(&parts)).await.unwrap();
    bucket.put("id/a/deep/2", parts).await.unwrap();
    assert_eq!(bucket.get("id/a/deep/2", Some(1..3)).await.unwrap(), "bc");
    assert_eq!(names(&bucket, "id/a").await, ["id/a/1", "id/a/deep/2"]);
    assert_eq!(bucket.directories().await.unwrap(), ["id"]);
    for path in ["id", "id/a/1", "id/a/deep", "id/a/deep/2"] {
        let metadata = fs::metadata(root.path().join(path)).unwrap();
        assert_eq!(metadata.permissions().mode() & 0o077, 0, "{path}");
    }
    for range in [2..5, 7..9] {
        let beyond = bucket.get("id/a/1", Some(range)).await;
        assert!(matches!(beyond, Err(Error::Corrupt { .. })), "{beyond:?}");
    }
    for _ in 0..2 {
        bucket.delete("id/a/deep/2").await.unwrap();
    }
    assert!(!root.path().join("id/a/deep").exists());
    let missing = Error::Missing("id/a/deep/2".into());
    assert_eq!(bucket.get("id/a/deep/2", None).await, Err(missing));
    bucket.get("id/../id/a/1", None).await.unwrap_err();
}

#[tokio::test]
async fn a_missing_root_is_reported_and_never_created() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("mount");
    let bucket = directory(&root);
    let failures = [
        bucket.put("id/a/1", Vec::new()).await.err(),
        bucket.get("id/a/1", None).await.err(),
        bucket.delete("id/a/1").await.err(),
        bucket.list("id/a").try_next().await.err(),
    ];
    for failure in failures {
        assert!(failure.unwrap().to_string().contains("create or mount it"));
    }
    fs::create_dir(&root).unwrap();
    bucket.put("id/a/1", Vec::new()).await.unwrap();
}

#[tokio::test]
async fn a_listing_deletes_the_remains_of_a_crash() {
    let root = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|it| root.path().join(format!("id/.upload-{it}")));
    fs::create_dir(root.path().join("id")).unwrap();
    fs::File::create(&new).unwrap();
    let file = fs::File::create(&old).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    assert_eq!(names(&directory(root.path()), "id").await, [""; 0]);
    assert!(!old.exists() && new.exists());
}

/// A bucket whose server sends these responses in turn.
async fn scripted(responses: Vec<String>) -> Bucket {
    server(responses).await.0.open().unwrap()
}

/// The same, and the requests that arrive. They must have no body.
async fn server(responses: Vec<String>) -> (Location, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let location = Location {
        url: "s3://b/p".into(),
        endpoint: format!("http://{}", listener.local_addr().unwrap()),
        access_key: "hunter2".into(),
        secret_key: "hunter2".into(),
        ..Location::default()
    };
    let (arrived, requests) = mpsc::channel();
    tokio::spawn(async move {
        for response in responses {
            let (mut socket, mut request) = (
                listener.accept().await.unwrap().0,
                Vec::with_capacity(1 << 16),
            );
            // A TLS handshake is not text.
            while request.is_ascii() && !request.ends_with(b"\r\n\r\n") {
                assert_ne!(socket.read_buf(&mut request).await.unwrap(), 0);
            }
            drop(arrived.send(String::from_utf8_lossy(&request).into_owned()));
            socket.write_all(response.as_bytes()).await.unwrap();
        }
    });
    (location, requests)
}

fn response(status: u16, length: usize, body: &str) -> String {
    format!(
        "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {length}\r\nETag: \"1\"\r\n\
         Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n{body}"
    )
}

fn rejection(status: u16, code: &str) -> String {
    let body =
        format!("<Error><Code>{code}</Code><AWSAccessKeyId>hunter2</AWSAccessKeyId></Error>");
    response(status, body.len(), &body)
}

#[tokio::test]
async fn only_a_missing_key_is_missing_and_no_error_has_the_body() {
    for (status, code, part) in [
        (404, "NoSuchKey", "id/x is missing"),
        (404, "NoSuchBucket", "bucket of archiveUrl does not exist"),
        (404, "", "check archiveEndpoint"),
        (403, "SignatureDoesNotMatch", "credentials were rejected"),
        (301, "PermanentRedirect", "check archiveRegion"),
        (400, "PublicEndpointForbidden", "archiveAddressing=domain"),
        (416, "InvalidRange", "id/x is corrupt"),
    ] {
        let bucket = scripted(vec![rejection(status, code)]).await;
        let error = bucket
            .get("id/x", Some(0..9))
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(part) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_busy_server_and_a_broken_download_are_retried_twice() {
    let (busy, broken) = (rejection(503, "SlowDown"), response(200, 4, "ab"));
    let bucket = scripted(vec![busy.clone(), broken, response(200, 4, "abcd")]).await;
    assert_eq!(bucket.get("id/x", None).await.unwrap(), "abcd");
    let error = scripted(vec![busy; 3]).await.delete("id/x").await;
    assert!(error.unwrap_err().to_string().contains("503 SlowDown"));
}

#[tokio::test]
async fn adjacent_parts_take_one_request() {
    let partial = |range: &str, body: &str| {
        let header = format!("\r\nContent-Range: bytes {range}\r\nETag");
        response(206, body.len(), body).replace("\r\nETag", &header)
    };
    let bucket = scripted(vec![partial("2-7/9", "cdefgh"), partial("2-3/4", "cd")]).await;
    let parts = bucket.get_parts("id/x", &[2, 3, 6, 8]).await;
    assert_eq!(parts.unwrap(), ["c", "def", "gh"]);
    let short = bucket.get_parts("id/x", &[2, 3, 6, 8]).await;
    assert!(matches!(short, Err(Error::Corrupt { .. })), "{short:?}");
}

fn page(keys: &[&str], has_more: bool) -> String {
    let object = |key| {
        format!(
            "<Contents><Key>p/id/{key}</Key><Size>1</Size>\
             <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        )
    };
    let mut content: String = keys.iter().map(object).collect();
    if has_more {
        content += "<NextContinuationToken>token</NextContinuationToken>";
    }
    let body = format!("<ListBucketResult>{content}</ListBucketResult>");
    response(200, body.len(), &body)
}

#[tokio::test]
async fn a_listing_passes_an_empty_page_and_rejects_a_repeated_one() {
    let first = page(&["a", "b"], true);
    let bucket = scripted(vec![first.clone(), page(&[], true), page(&["c"], false)]).await;
    assert_eq!(names(&bucket, "id").await, ["id/a", "id/b", "id/c"]);
    let bucket = scripted(vec![first; 2]).await;
    let repeated = bucket.list("id").try_collect::<Vec<_>>().await;
    assert!(repeated.unwrap_err().to_string().contains("start-after"));
}

#[tokio::test]
async fn a_listing_is_repeated_and_a_command_outlasts_throttling() {
    let (busy, last) = (rejection(503, "SlowDown"), page(&["b"], false));
    let bucket = scripted(vec![page(&["a"], true), busy.clone(), last.clone()]).await;
    assert_eq!(names(&bucket, "id").await, ["id/a", "id/b"]);
    let (mut location, _) = server([vec![busy; 4], vec![last]].concat()).await;
    location.patience = Duration::MAX;
    assert_eq!(names(&location.open().unwrap(), "id").await, ["id/b"]);
    // The server is gone, and has never responded to this client.
    location.open().unwrap().delete("id/x").await.unwrap_err();
}

#[tokio::test]
async fn a_locked_bucket_gets_checksums_and_shows_as_versioned() {
    let stored = response(200, 0, "").replace("ETag", "x-amz-version-id: 7\r\nETag");
    let (location, requests) = server(vec![
        rejection(400, "InvalidRequest"),
        stored.clone(),
        stored,
    ])
    .await;
    let bucket = location.open().unwrap();
    for is_versioned in [false, true] {
        assert_eq!(bucket.is_versioned(), is_versioned);
        bucket.put("id/x", Vec::new()).await.unwrap();
    }
    let checksums = requests
        .try_iter()
        .map(|it| it.contains("x-amz-checksum-sha256:"));
    assert_eq!(Vec::from_iter(checksums), [false, true, true]);
}

#[tokio::test]
async fn a_domain_stands_for_its_bucket() {
    let (mut location, requests) = server(vec![response(200, 1, "a")]).await;
    location.addressing = "domain".parse().unwrap();
    assert_eq!(
        location.open().unwrap().get("id/x", None).await.unwrap(),
        "a"
    );
    assert!(requests.try_recv().unwrap().starts_with("GET /p/id/x "));
}

#[tokio::test]
async fn tls_failures_name_their_remedy() {
    let (mut location, _) = server(vec![response(400, 0, ""); 3]).await;
    location.endpoint = location.endpoint.replace("http://", "");
    let error = location.open().unwrap().delete("id/x").await.unwrap_err();
    assert!(
        error.to_string().contains("archiveEndpoint with http://"),
        "{error}"
    );
    let cause = "invalid peer certificate: Other(OtherError(CaUsedAsEndEntity))";
    let error = failure::Failure::Other(cause.into()).about("id/x", "https://minio");
    assert!(error.to_string().contains("CA:FALSE"), "{error}");
}

#[tokio::test]
async fn a_failing_credential_agent_is_not_taken_for_the_bucket() {
    let (Location { url, endpoint, .. }, _) = server(vec![response(404, 0, "")]).await;
    let location = Location {
        url,
        endpoint,
        auth: Auth::Container,
        ..Location::default()
    };
    let token = tempfile::NamedTempFile::new().unwrap();
    let bucket = location.open_in(&|name| match name {
        "AWS_CONTAINER_CREDENTIALS_FULL_URI" => Some(location.endpoint.clone()),
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE" => Some(token.path().display().to_string()),
        _ => None,
    });
    for cause in ["HTTP 404", "Connection refused"] {
        let error = bucket.as_ref().unwrap().delete("id/x").await.unwrap_err();
        assert!(
            error
                .to_string()
                .contains(&format!("(archiveAuth=container): {cause}")),
            "{error}"
        );
    }
}
