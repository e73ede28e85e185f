//! The commands that read several HyperLogLog sketches.

use super::{Parsed, Request, compound, key, keys, on_keys};
use crate::combine::Combination;
use crate::compound::Operation;
use crate::errors;
use crate::frame::Frame;
use crate::sketch::{SketchMerge, SketchUnion};

/// The most keys of one command. So many dense sketches fit the limit on a command's replies.
const SKETCHES_MAX: usize = 4096;

pub(crate) fn pfcount(request: &Request) -> Parsed {
    check_key_count(request)?;
    on_keys(request.rest(1), SketchUnion::READ, Combination::SketchCount)
}

pub(crate) fn pfmerge(request: &Request) -> Parsed {
    check_key_count(request)?;
    let merge = SketchMerge { destination: key(request.at(1)?)?, named_sources: keys(request.rest(2))? };
    compound::action(Operation::MergeSketches(merge))
}

fn check_key_count(request: &Request) -> Result<(), Frame> {
    if request.rest(1).len() > SKETCHES_MAX {
        return Err(errors::limit(format_args!(
            "a command takes at most {SKETCHES_MAX} sketches; combine them in steps with PFMERGE"
        )));
    }
    Ok(())
}
