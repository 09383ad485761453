//! Validates topics, consumer groups and filters.

use std::sync::Arc;

use raftmq_proto::body::{EXPRESSION_SQL92, EXPRESSION_TAG};
use raftmq_proto::filter::TagFilter;
use raftmq_proto::message::name::{self, NameError};

use crate::status::{Result, quoted};
use crate::v2::{Code, FilterExpression, FilterType, Resource};

/// RocketMQ's wording, which applications match. It capitalizes the `article` for topics only.
fn text(error: &NameError, article: &str) -> String {
    match error {
        NameError::Blank { what } => format!("{article} specified {what} is blank"),
        NameError::TooLong { what, len, max } => format!(
            "{article} specified {what} is longer than {what} max length {max}. It has {len} \
             characters"
        ),
        NameError::IllegalCharacter { what, name } => format!(
            "{article} specified {what}[{name}] contains illegal characters, allowing only \
             ^[%|a-zA-Z0-9_-]+$"
        ),
    }
}

pub(super) fn topic(resource: &Option<Resource>) -> Result<&str> {
    let topic = resource.as_ref().map_or("", |it| &it.name);
    name::check_topic(topic).map_err(|error| Code::IllegalTopic.because(text(&error, "The")))?;
    if name::is_system_topic(topic) {
        return Err(Code::IllegalTopic.because(format!("cannot access system topic: {topic}")));
    }
    Ok(topic)
}

pub(super) fn group(resource: &Option<Resource>) -> Result<&str> {
    let (group, code) = (
        resource.as_ref().map_or("", |it| &it.name),
        Code::IllegalConsumerGroup,
    );
    name::check_group(group).map_err(|error| code.because(text(&error, "the")))?;
    if group.starts_with(name::SYSTEM_GROUP_PREFIX) {
        return Err(code.because(format!("cannot use system consumer group: {group}")));
    }
    Ok(group)
}

/// A filter in remoting's terms. The broker compiles SQL92.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Filter {
    pub(crate) kind: &'static str,
    /// Shared, as a receive needs its filter once for each broker group.
    pub(crate) expression: Arc<str>,
}

impl Filter {
    pub(super) fn new(filter: Option<FilterExpression>) -> Result<Self> {
        let filter = filter.unwrap_or_default();
        let (is_sql, mut expression) = (filter.r#type() == FilterType::Sql, filter.expression);
        if !is_sql {
            let invalid = |error| Code::IllegalFilterExpression.because(format!("{error}"));
            if TagFilter::parse(expression.trim()).map_err(invalid)? == TagFilter::All {
                "*".clone_into(&mut expression);
            }
        }
        let kind = if is_sql {
            EXPRESSION_SQL92
        } else {
            EXPRESSION_TAG
        };
        let expression = expression.into();
        Ok(Self { kind, expression })
    }

    /// A lite consumer gets all messages of its lite topics.
    pub(super) fn check_lite(&self) -> Result<()> {
        if self.kind == EXPRESSION_TAG && *self.expression == *"*" {
            return Ok(());
        }
        Err(Code::IllegalFilterExpression.because(format!(
            "filter {} is not allowed for lite topics: only *",
            quoted(&self.expression)
        )))
    }
}
