//! Tests of the merged types.
