//! Compiled SQL92 expressions. The text of an expression comes with each pull or with its group's heartbeats. It is compiled for the first
//! pull that needs it, and cached.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use raftmq_proto::body::EXPRESSION_SQL92;
use raftmq_proto::code::response;
use raftmq_proto::message::properties;
use raftmq_proto::reason::Reason;
use raftmq_remoting::log_limited;

use crate::base::request::Refusal;
use crate::features::messaging::filter::Expression;

/// Most bytes of expression texts in the cache; compiled they take about ten times as much. A text that
/// would exceed this empties the cache.
const KEPT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Counted per expression on top of its text, which bounds the number of short ones.
const ENTRY_BYTES: usize = 64;
/// Characters of an expression that are logged.
const LOGGED_CHARS_MAX: usize = 500;

/// What the properties of a pulled message must satisfy.
#[derive(Debug, Clone)]
pub(crate) enum Selector {
    /// The expression of the subscription.
    Subscribed(Arc<Expression>),
    /// With `filterSupportRetry`: the group's expression for the topic that a retry came from.
    ByOriginalTopic(HashMap<String, Arc<Expression>>),
}

impl Selector {
    /// The expression for a message. Without one, the message is delivered.
    pub(crate) fn expression_for(&self, properties: &str) -> Option<&Expression> {
        let expression = match self {
            Selector::Subscribed(expression) => expression,
            Selector::ByOriginalTopic(by_topic) => {
                by_topic.get(properties::get(properties, properties::RETRY_TOPIC)?)?
            }
        };
        Some(expression)
    }
}

/// The expressions of a member's consumers.
#[derive(Debug)]
pub(crate) struct Expressions {
    /// `enablePropertyFilter`.
    enabled: bool,
    kept: Mutex<Kept>,
}

#[derive(Debug, Default)]
struct Kept {
    compiled: HashMap<Box<str>, Arc<Expression>>,
    bytes: usize,
}

impl Expressions {
    pub(crate) fn new(enabled: bool) -> Expressions {
        Expressions {
            enabled,
            kept: Mutex::default(),
        }
    }

    /// Returns the compiled expression of a subscription. `kind` is the client's name for the language.
    pub(crate) fn compile(&self, kind: &str, text: &str) -> Result<Arc<Expression>, Refusal> {
        if kind != EXPRESSION_SQL92 {
            return Err(Refusal::error(format!(
                "{}: the supported types are {EXPRESSION_SQL92} and TAG",
                no_such_filter(kind)
            ))
            .because(Reason::Filter));
        }
        if !self.enabled {
            let remark = no_such_filter(kind);
            return Err(Refusal::error(format!(
                "{remark}: set enablePropertyFilter=true in each broker's config file"
            ))
            .because(Reason::Filter));
        }
        if let Some(known) = self.kept.lock().compiled.get(text) {
            return Ok(Arc::clone(known));
        }
        let compiled = Expression::compile(text).map_err(|error| {
            let remark = format!("parse the consumer's subscription failed: {error}");
            Refusal::new(response::SUBSCRIPTION_PARSE_FAILED, remark)
        })?;
        if let Some(ignored) = compiled.ignored() {
            log_limited!(
                warn,
                expression = text.chars().take(LOGGED_CHARS_MAX).collect::<String>(),
                ignored,
                "ignoring trailing text after a consumer's SQL92 expression, as RocketMQ does"
            );
        }
        let compiled = Arc::new(compiled);
        let mut kept = self.kept.lock();
        if kept.bytes + ENTRY_BYTES + text.len() > KEPT_BYTES_MAX {
            *kept = Kept::default();
        }
        let replaced = kept.compiled.insert(text.into(), Arc::clone(&compiled));
        if replaced.is_none() {
            kept.bytes += ENTRY_BYTES + text.len();
        }
        Ok(compiled)
    }
}

/// The beginning of the refusal of a filter type. The text is RocketMQ's, as clients show it to their users.
fn no_such_filter(kind: &str) -> String {
    format!("The broker does not support consumer to filter message by {kind}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_compiled_once_and_what_is_kept_is_bounded() {
        let expressions = Expressions::new(true);
        let compile = |text: &str| expressions.compile(EXPRESSION_SQL92, text);
        let first = compile("a = 1").unwrap();
        assert!(Arc::ptr_eq(&first, &compile("a = 1").unwrap()));
        for number in 0..100 {
            compile(&format!("a IN ('{number}{}')", "x".repeat(60_000))).unwrap();
            assert!(expressions.kept.lock().bytes <= KEPT_BYTES_MAX);
        }
        assert!(!Arc::ptr_eq(&first, &compile("a = 1").unwrap()));
    }

    #[test]
    fn refusals_name_the_cause() {
        let on = Expressions::new(true);
        let off = Expressions::new(false);
        for (expressions, kind, text, code, part) in [
            (&on, "SQL99", "a = 1", 1, "by SQL99"),
            (&off, "SQL92", "a = 1", 1, "enablePropertyFilter=true"),
            (&on, "SQL92", "a = = 1", 23, "column 5"),
        ] {
            let refusal = expressions.compile(kind, text).unwrap_err();
            assert_eq!(refusal.code, code);
            assert!(refusal.remark.contains(part), "{}", refusal.remark);
        }
    }
}
