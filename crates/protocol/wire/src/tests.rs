//! Golden encodings and version compatibility of every stored or transmitted type.

mod deletion;
mod direct;
mod directory;
mod golden;
mod growth;
mod opening;
mod presence;
mod replica;
mod samples;
mod service;
mod threads;
mod voter;
