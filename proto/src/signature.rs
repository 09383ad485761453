//! How clients prove who they are: an HMAC-SHA1 with the user's secret, in every request.
//!
//! Remoting clients sign the values of all header fields, sorted by name, and then the body. gRPC
//! clients sign one timestamp. Neither form covers the request code, so only TLS prevents a replay.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha1::Sha1;

use crate::frame::RemotingCommand;

/// The header field with the user's name.
pub const ACCESS_KEY: &str = "AccessKey";
/// The header field with the signature: Base64, or hex if there is a [`SIGNED_TIME`].
pub const SIGNATURE: &str = "Signature";
/// A header field that some clients send. No server checks its meaning.
pub const SECURITY_TOKEN: &str = "SecurityToken";
/// The `x-mq-date-time` that a gRPC client has signed. The gRPC listener copies it into the
/// requests that it makes for the client, so that each broker group checks its own users.
pub const SIGNED_TIME: &str = "raftmqSignedTime";
/// The IP address of the gRPC client for which a listener relays a request to another process.
pub const RELAYED_FOR: &str = "raftmqRelayedFor";

/// Fields that a client adds without signing them: Go, Java with a zone, and Java up to 4.9.3.
/// None of them may decide a permission.
const UNSIGNED: [&[&str]; 3] = [
    &[SECURITY_TOKEN],
    &["__ZONE_NAME", "__ZONE_MODE"],
    &["_UNIQUE_KEY_QUERY"],
];

const DIGEST_BYTES: usize = 20;

/// A password. `Debug` hides it, and there is no `Display`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps a password.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The password itself. Never log it.
    pub fn expose(&self) -> &str {
        &self.0
    }

    fn mac(&self) -> Hmac<Sha1> {
        Hmac::new_from_slice(self.0.as_bytes()).expect("HMAC takes keys of any length")
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(***)")
    }
}

/// A user's name and password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// `accessKey` in ACL 1.0, `username` in ACL 2.0.
    pub access_key: String,
    /// `secretKey` in ACL 1.0, `password` in ACL 2.0.
    pub secret: Secret,
}

impl Credentials {
    /// The credentials of a user.
    pub fn new(access_key: impl Into<String>, secret: impl Into<String>) -> Self {
        Self {
            access_key: access_key.into(),
            secret: Secret::new(secret),
        }
    }

    /// Signs a request. A later change of its fields or body invalidates the signature.
    pub fn sign(&self, request: &mut RemotingCommand) {
        request.ext_fields.insert(ACCESS_KEY, &self.access_key);
        let digest = mac_of(request, &self.secret, &[]).finalize().into_bytes();
        request
            .ext_fields
            .insert(SIGNATURE, STANDARD.encode(digest));
    }

    /// The signature that a gRPC client sends with `time`, in hex.
    pub fn sign_time(&self, time: &str) -> String {
        let digest = self.secret.mac().chain_update(time).finalize().into_bytes();
        digest.iter().map(|byte| format!("{byte:02X}")).collect()
    }
}

/// The user that a request claims to be from. C++ clients without credentials send an empty name.
pub fn access_key(request: &RemotingCommand) -> Option<&str> {
    let key = request.ext_fields.get(ACCESS_KEY);
    key.filter(|key| !key.is_empty())
}

/// Whether the request is signed with `secret`, in either form. Compares in constant time.
pub fn verify(request: &RemotingCommand, secret: &Secret) -> bool {
    let fields = &request.ext_fields;
    let Some(signature) = fields.get(SIGNATURE) else {
        return false;
    };
    if let Some(time) = fields.get(SIGNED_TIME) {
        let mac = secret.mac().chain_update(time);
        return from_hex(signature).is_some_and(|digest| mac.verify_slice(&digest).is_ok());
    }
    // The decoder wants room for whole groups of three bytes.
    let mut digest = [0; DIGEST_BYTES + 1];
    let Ok(DIGEST_BYTES) = STANDARD.decode_slice(signature, &mut digest) else {
        return false;
    };
    let [digest @ .., _] = digest;
    let fits = |without| {
        mac_of(request, secret, without)
            .verify_slice(&digest)
            .is_ok()
    };
    let is_present = |names: &[&str]| names.iter().any(|name| fields.get(name).is_some());
    fits(&[])
        || UNSIGNED
            .iter()
            .any(|names| is_present(names) && fits(names))
}

/// Whether a field occurs twice. The signer and the handler could then disagree about its value.
pub fn has_repeated_field(request: &RemotingCommand) -> bool {
    let fields = sorted_fields(request);
    fields
        .windows(2)
        .any(|it| matches!(it, [a, b] if a.0 == b.0))
}

fn sorted_fields(request: &RemotingCommand) -> Vec<(&str, &str)> {
    let mut fields: Vec<_> = request.ext_fields.iter().collect();
    fields.sort_unstable_by_key(|(name, _)| *name);
    fields
}

fn mac_of(request: &RemotingCommand, secret: &Secret, without: &[&str]) -> Hmac<Sha1> {
    let mut mac = secret.mac();
    for (name, value) in sorted_fields(request) {
        if name != SIGNATURE && !without.contains(&name) {
            mac.update(value.as_bytes());
        }
    }
    for chunk in request.body.chunks() {
        mac.update(chunk);
    }
    mac
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| u8::try_from(char::from(*byte).to_digit(16)?).ok();
    let byte = |pair: &[u8]| match pair {
        [high, low] => Some(digit(high)? << 4 | digit(low)?),
        _ => None,
    };
    let is_digest = text.len() == 2 * DIGEST_BYTES;
    is_digest.then(|| text.as_bytes().chunks(2).map(byte).collect())?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signed(credentials: &Credentials) -> RemotingCommand {
        let mut request = RemotingCommand::request(310)
            .with_field("b", "größe")
            .with_field("a", "group")
            .with_body(b"body".to_vec());
        credentials.sign(&mut request);
        request
    }

    #[test]
    fn the_signature_covers_sorted_values_and_the_body() {
        let alice = Credentials::new("alice", "12345678");
        let request = signed(&alice);
        // printf 'alicegroupgrößebody' | openssl dgst -sha1 -hmac 12345678 -binary | base64
        assert_eq!(
            request.ext_fields.get(SIGNATURE),
            Some("0Nqnx4m9M++ANwhD4jWJJqITKso=")
        );
        assert!(verify(&request, &alice.secret));
        assert!(!verify(&request, &Secret::new("12345679")));
        for changed in [
            request.clone().with_field("b", "other"),
            request.clone().with_field("topic", "added"),
            request.clone().with_field(SIGNATURE, ""),
            request.clone().with_field(SIGNATURE, "A".repeat(400)),
            request.with_body(b"other".to_vec()),
        ] {
            assert!(!verify(&changed, &alice.secret), "{changed:?}");
        }
    }

    #[test]
    fn fields_that_clients_add_after_signing_are_tolerated() {
        let alice = Credentials::new("alice", "12345678");
        for names in UNSIGNED {
            let mut request = signed(&alice);
            for name in names {
                request.ext_fields.insert(name, "x");
            }
            assert!(verify(&request, &alice.secret), "{names:?}");
            alice.sign(&mut request);
            assert!(verify(&request, &alice.secret), "{names:?}");
        }
    }

    #[test]
    fn grpc_clients_sign_a_time_in_hex_of_either_case() {
        let alice = Credentials::new("alice", "12345678");
        let hex = alice.sign_time("20260101T000000Z");
        assert_eq!(hex, "744D438196AF86606D44B8C9A7C8E0E0B2FFB22B");
        let request = |time, hex: &str| {
            let request = RemotingCommand::request(310).with_field(SIGNED_TIME, time);
            verify(&request.with_field(SIGNATURE, hex), &alice.secret)
        };
        assert!(request("20260101T000000Z", &hex));
        assert!(request("20260101T000000Z", &hex.to_lowercase()));
        assert!(!request("20260101T000001Z", &hex));
        assert!(!request("20260101T000000Z", &hex[..38]));
    }

    #[test]
    fn debug_output_hides_the_secret() {
        let text = format!("{:?}", Credentials::new("alice", "12345678"));
        assert!(text.contains("alice") && !text.contains("1234"), "{text}");
    }
}
