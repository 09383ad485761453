//! The settings that checks of consumers use, and their filters.

use std::sync::Arc;

use raftmq_proto::body::EXPRESSION_TAG;
use raftmq_proto::code::response;
use raftmq_proto::filter::TagFilter;

use super::expressions::Expressions;
use crate::base::request::Refusal;
use crate::config::SendSettings;
use crate::config::running::Live;
use crate::features::messaging::filter::{Expression, LENGTH_MAX};

/// The broker's settings that the checks of pulls and pops use.
#[derive(Debug, Clone)]
pub(crate) struct Rules {
    pub(crate) host: String,
    /// For `brokerPermission`.
    pub(crate) send: Live<SendSettings>,
    pub(crate) lite_pull: bool,
    pub(crate) expressions: Arc<Expressions>,
}

/// A consumer's filter on a topic: tags, and an SQL92 expression if there is one.
pub(crate) type MessageFilter = (TagFilter, Option<Arc<Expression>>);

/// The filter that a request names by its type and text.
pub(crate) fn filter_of(
    rules: &Rules,
    kind: Option<&str>,
    text: &str,
) -> Result<MessageFilter, Refusal> {
    let kind = kind.unwrap_or_default();
    if !kind.is_empty() && kind != EXPRESSION_TAG {
        return Ok((TagFilter::All, Some(rules.expressions.compile(kind, text)?)));
    }
    Ok((parse_tags(text)?, None))
}

pub(crate) fn parse_tags(expression: &str) -> Result<TagFilter, Refusal> {
    if expression.len() > LENGTH_MAX {
        let length = expression.len();
        let text = format!("the tag subscription has {length} bytes, the limit is {LENGTH_MAX}");
        return Err(Refusal::new(response::SUBSCRIPTION_PARSE_FAILED, text));
    }
    TagFilter::parse(expression).map_err(|error| {
        let text = format!("parse the consumer's subscription failed: {error}");
        Refusal::new(response::SUBSCRIPTION_PARSE_FAILED, text)
    })
}
