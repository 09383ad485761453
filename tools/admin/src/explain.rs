//! What went wrong, for the person at the terminal: one line that says what was tried, and what to do. Pure.

use raftmq_client::{Error, Security};
use raftmq_proto::address;
use raftmq_proto::code::response;
use raftmq_remoting::ClientError;

use crate::command::one_line;
use crate::command::rollout::Incomplete;
use crate::security;

/// Checks a list of nameserver addresses before anything is asked, so that a slip is not taken for a server that is down.
///
/// # Errors
/// When an address is not `host:port`.
pub fn check_addresses(name_servers: &str) -> anyhow::Result<()> {
    for address in address::of_list(name_servers) {
        if !is_address(address) {
            anyhow::bail!(
                "nameserver address '{address}' is not host:port; several are separated by ';', \
                 in quotes"
            );
        }
    }
    Ok(())
}

fn is_address(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else {
        return false;
    };
    let is_host = !host.is_empty() && !host.contains('/');
    is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// What went wrong and what to do about it. `name_servers` are the addresses that were to be asked.
#[must_use]
pub fn explain(error: &anyhow::Error, name_servers: &str, security: &Security) -> String {
    let cause = one_line(error);
    match error
        .chain()
        .find_map(|cause| match cause.downcast_ref::<Incomplete>() {
            Some(incomplete) => incomplete.cause.as_ref(),
            None => cause.downcast_ref::<Error>(),
        })
        .and_then(|error| {
            security::remedy(error, security).or_else(|| advice(error, name_servers, security))
        }) {
        Some(advice) => format!("{cause}; {advice}"),
        None => cause,
    }
}

fn advice(error: &Error, name_servers: &str, security: &Security) -> Option<String> {
    let is_name_server =
        |address: &str| address::of_list(name_servers).any(|known| known == address);
    let hint = match error {
        Error::Connection {
            cause: ClientError::Closed { .. },
            ..
        } => format!("; {}", security::hint_for_closed(security)),
        _ => String::new(),
    };
    match error {
        Error::Connection { address, .. } if is_name_server(address) => Some(format!(
            "nameserver {address} does not respond (given: {name_servers}): start it, or specify \
             others with -n or NAMESRV_ADDR{hint}"
        )),
        Error::Connection { address, .. } => Some(format!(
            "no broker responds at {address}: 'mqadmin clusterList' shows those that do{hint}"
        )),
        Error::Refused { code, .. } => match *code {
            response::REQUEST_CODE_NOT_SUPPORTED => {
                Some("this server's version does not support the command".to_owned())
            }
            response::TOPIC_NOT_EXIST => Some("'mqadmin topicList' shows all topics".to_owned()),
            response::CONSUMER_NOT_ONLINE => {
                Some("'mqadmin consumerProgress' shows all groups".to_owned())
            }
            _ => None,
        },
        Error::Deadline {
            last: Some(last), ..
        } => advice(last, name_servers, security),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slips_in_addresses_are_named() {
        for good in ["", "h:9876", "1.2.3.4:1;[::1]:9876; h:2 ;", "a:1,b:2"] {
            assert!(check_addresses(good).is_ok(), "{good}");
        }
        for bad in ["h", "h:", ":1", "h:0", "h:99999", "http://h:1"] {
            let refused = check_addresses(bad).unwrap_err().to_string();
            assert!(
                refused.contains(bad) && refused.contains("host:port"),
                "{refused}"
            );
        }
    }

    #[test]
    fn the_nameserver_that_does_not_answer_is_named() {
        let address = "h2:9876".to_owned();
        let cause = ClientError::Closed {
            peer: "127.0.0.1:9876".parse().unwrap(),
        };
        let error = Error::Connection { address, cause };
        let text = explain(&error.into(), "h1:9876; h2:9876", &Security::new());
        assert!(text.ends_with("-Dtls.enable=true"), "{text}");
        assert!(
            text.contains("; nameserver h2:9876 does not respond"),
            "{text}"
        );
    }

    #[test]
    fn refusals_say_where_to_look() {
        let refused = |code| {
            let error = Error::Refused {
                address: "h:1".to_owned(),
                code,
                remark: "no".to_owned(),
            };
            explain(&error.into(), "h:9876", &Security::new())
        };
        assert_eq!(
            refused(17),
            "CODE: 17 DESC: no (h:1); 'mqadmin topicList' shows all topics"
        );
        assert_eq!(refused(1), "CODE: 1 DESC: no (h:1)");
    }
}
