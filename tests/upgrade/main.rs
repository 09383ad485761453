//! Versions meet: running groups go from one to the next and back, stores are older than the programs that open them, and so
//! are clients and tools.

mod archived;
mod consumers;
mod earlier;
mod format_2;
mod format_5;
mod lite;
mod nameservers;
mod pending;
mod pop;
mod rolling;
mod store;
mod tools;
