//! Users, policies and ACL files: who may do what, without I/O or clocks.
