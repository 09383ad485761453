//! `benchmark producer`: measures send throughput and latency, as RocketMQ's benchmark does.

fn main() -> std::process::ExitCode {
    raftmq_admin::program::benchmark::main(std::env::args_os().skip(1))
}
