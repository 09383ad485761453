//! `quickstart producer|consumer`: sends a thousand messages, receives them, as RocketMQ's example
//! programs do.

fn main() -> std::process::ExitCode {
    raftmq_admin::program::quickstart::main(std::env::args_os().skip(1))
}
