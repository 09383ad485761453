//! `mqadmin <command> [options]`: administers a cluster, with RocketMQ's commands and options.

fn main() -> std::process::ExitCode {
    raftmq_admin::program::mqadmin::main(std::env::args_os().skip(1))
}
