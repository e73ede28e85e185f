//! Property tests of the data model, over random histories, member lists and bytes.
//!
//! Golden values and unit tests are next to the code.

#[cfg(test)]
mod decoding;
#[cfg(test)]
mod histories;
#[cfg(test)]
mod merkle;
#[cfg(test)]
mod moves;
#[cfg(test)]
mod outages;
#[cfg(test)]
mod placement;
#[cfg(test)]
mod pruning;
#[cfg(test)]
mod replication;
#[cfg(test)]
mod states;
