//! What writers and readers of message traces share.

/// The topic attribute that has the broker trace for gRPC clients, if it is `true`.
pub const ATTRIBUTE: &str = "trace.grpc";
/// Separates the fields of an entry.
pub const FIELD_END: char = '\u{1}';
/// Ends an entry.
pub const ENTRY_END: char = '\u{2}';
/// Begins the request ID of a delivery that the broker has traced.
pub const BROKER_PREFIX: &str = "raftmq-";

/// One entry. Separators in a user's text become spaces, so that it cannot forge fields.
pub fn entry(fields: &[&str]) -> String {
    let fields = fields
        .iter()
        .map(|it| it.replace([FIELD_END, ENTRY_END], " "));
    let mut entry = Vec::from_iter(fields).join(&FIELD_END.to_string());
    entry.push(ENTRY_END);
    entry
}

#[cfg(test)]
mod tests {
    #[test]
    fn separators_in_a_field_become_spaces() {
        assert_eq!(
            super::entry(&["Pub", "a\u{1}b\u{2}", ""]),
            "Pub\u{1}a b \u{1}\u{2}"
        );
    }
}
