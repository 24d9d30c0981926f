//! The client against mock servers and a mock proxy on this machine.

#![cfg(test)]

mod mocks;
mod proxies;
mod redirects;
mod slow_answers;
