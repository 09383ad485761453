//! Sends users and their passwords to another broker group (request 41024).
//!
//! The response is encrypted under the password of the inner credentials, and bound to the request's
//! challenge. TLS would not do: signatures do not cover the request code, so any recorded request of
//! a super user could be replayed as this one; and by default nobody verifies certificates, so
//! whoever registers a broker name could supply a super user.

use std::sync::Arc;

use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::signature::Secret;
use raftmq_scaling::inventory::{AFTER_FIELD, Inventory, Item};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{self, SystemRandom};

use super::{Scaling, encode};
use crate::base::request::{Outcome, Refusal, field};
use crate::base::runtime::spawn_blocking;

const KEY: &str = "innerClientAuthenticationCredentials";
const SALT_BYTES: usize = 32;

pub(super) fn random() -> Result<[u8; SALT_BYTES], Refusal> {
    let random = rand::generate(&SystemRandom::new());
    Ok(random.map_err(Refusal::error)?.expose())
}

/// Each salt gives a new key, so the nonce can be constant.
fn derive(secret: &Secret, salt: &[u8]) -> Result<(LessSafeKey, Nonce), Unspecified> {
    let extracted = Salt::new(HKDF_SHA256, salt).extract(secret.expose().as_bytes());
    let key = UnboundKey::from(extracted.expand(&[b"raftmq users"], &AES_256_GCM)?);
    let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
    Ok((LessSafeKey::new(key), nonce))
}

fn seal(secret: &Secret, challenge: &[u8], mut page: Vec<u8>) -> Result<Vec<u8>, Refusal> {
    let salt = random()?;
    let (key, nonce) = derive(secret, &salt).map_err(Refusal::error)?;
    key.seal_in_place_append_tag(nonce, Aad::from(challenge), &mut page)
        .map_err(Refusal::error)?;
    Ok([&salt, &page[..]].concat())
}

pub(super) fn open(secret: &Secret, challenge: &[u8], body: &[u8]) -> Result<Inventory, Refusal> {
    let parts = body.split_at_checked(SALT_BYTES);
    let opened = parts.and_then(|(salt, sealed)| {
        let ((key, nonce), mut sealed) = (derive(secret, salt).ok()?, sealed.to_vec());
        let page = key.open_in_place(nonce, Aad::from(challenge), &mut sealed);
        serde_json::from_slice(page.ok()?).ok()
    });
    opened.ok_or_else(|| Refusal::invalid(format!("the broker groups differ in {KEY}")))
}

impl Scaling {
    pub(super) fn secret(&self) -> Result<&Secret, Refusal> {
        let inner = self.cx.config.access.inner.as_ref();
        let missing = || {
            Refusal::invalid(format!(
                "copying users needs the same {KEY} in both broker groups"
            ))
        };
        inner.map(|it| &it.secret).ok_or_else(missing)
    }

    pub(super) async fn users(&self) -> Result<Inventory, Refusal> {
        let rules = self.admin.clients.guard.rules.refresh().await;
        let rules = rules.map_err(Refusal::error)?;
        let rows = spawn_blocking(move || rules.export()).await;
        let rows = rows.map_err(Refusal::error)?.into_iter();
        Ok(Inventory {
            items: rows.map(|(key, value)| (key, Item::Row(value))).collect(),
            ..Inventory::default()
        })
    }

    /// The body of the request is the challenge. Without users, the response has none.
    pub(crate) async fn export_users(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let page = self.users().await?.page(field(request, AFTER_FIELD));
        if page.items.is_empty() {
            return Ok(RemotingCommand::success());
        }
        let body = seal(self.secret()?, &request.body.to_bytes(), encode(&page)?)?;
        Ok(RemotingCommand::success().with_body(body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_opens_only_with_its_password_and_challenge() {
        let (secret, page) = (
            Secret::new("inner"),
            br#"{"items":{"User:a":{"row":"hunter2"}}}"#,
        );
        let body = seal(&secret, b"1", page.to_vec()).unwrap();
        assert!(!String::from_utf8_lossy(&body).contains("hunter2"));
        assert_eq!(open(&secret, b"1", &body).unwrap().items.len(), 1);
        assert!(open(&secret, b"2", &body).is_err());
        assert!(open(&Secret::new("other"), b"1", &body).is_err());
        assert!((0..body.len()).all(|end| open(&secret, b"1", &body[..end]).is_err()));
    }
}
