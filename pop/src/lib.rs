//! POP.
