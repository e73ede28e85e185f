//! Encodes a large frame in steps, between which its caller can yield.
//!
//! Invariant: the steps together append the same bytes as [`Frame::encode`].

use super::{Frame, Protocol, length};
use bytes::{BufMut, Bytes, BytesMut};
use std::vec::IntoIter;

/// Encoding an element takes about as long as copying this many bytes.
const ELEMENT_COST_BYTES: usize = 512;

/// A frame that is being encoded. It releases each element once that is encoded.
#[derive(Debug)]
pub struct FrameEncoder {
    protocol: Protocol,
    /// The remaining work. The last entry is next.
    stack: Vec<Remainder>,
}

#[derive(Debug)]
enum Remainder {
    Frame(Frame),
    Items(IntoIter<Frame>),
    Pairs {
        pairs: IntoIter<(Frame, Frame)>,
        is_nested: bool,
    },
    /// The end of a string, without its line break.
    Content(Bytes),
}

impl FrameEncoder {
    /// Starts the encoding of a frame.
    pub fn new(frame: Frame, protocol: Protocol) -> FrameEncoder {
        FrameEncoder { protocol, stack: vec![Remainder::Frame(frame)] }
    }

    /// Whether the whole frame is encoded.
    pub fn has_finished(&self) -> bool {
        self.stack.is_empty()
    }

    /// Appends the next part of the encoding, with about as much work as a copy of `cost_max` bytes. Returns
    /// the work done, in the same unit.
    pub fn advance(&mut self, cost_max: usize, out: &mut BytesMut) -> usize {
        let mut cost = 0;
        while cost < cost_max
            && let Some(remainder) = self.stack.pop()
        {
            let before = out.len();
            let bytes_max = cost_max - cost;
            match remainder {
                Remainder::Frame(frame) => self.begin(frame, bytes_max, out),
                Remainder::Items(mut items) => {
                    let Some(item) = items.next() else { continue };
                    self.stack.push(Remainder::Items(items));
                    self.begin(item, bytes_max, out);
                }
                Remainder::Pairs { mut pairs, is_nested } => {
                    let Some((first, second)) = pairs.next() else { continue };
                    if is_nested {
                        length(b'*', 2, out);
                    }
                    self.stack.push(Remainder::Pairs { pairs, is_nested });
                    self.stack.push(Remainder::Frame(second));
                    self.begin(first, bytes_max, out);
                }
                Remainder::Content(mut rest) => {
                    out.put_slice(&rest.split_to(bytes_max.min(rest.len())));
                    if rest.is_empty() {
                        out.put_slice(b"\r\n");
                    } else {
                        self.stack.push(Remainder::Content(rest));
                    }
                }
            }
            cost += ELEMENT_COST_BYTES + out.len() - before;
        }
        cost
    }

    /// Appends the start of a frame, and leaves its elements or a long content to later steps.
    fn begin(&mut self, frame: Frame, bytes_max: usize, out: &mut BytesMut) {
        frame.encode_head(self.protocol, out);
        let is_nested = frame.nests_pairs(self.protocol);
        match frame {
            Frame::Array(items) | Frame::Set(items) | Frame::Push(items) | Frame::Several(items) => {
                self.stack.push(Remainder::Items(items.into_iter()));
            }
            Frame::Map(pairs) | Frame::Pairs(pairs) | Frame::NestedMap(pairs) => {
                self.stack.push(Remainder::Pairs { pairs: pairs.into_iter(), is_nested });
            }
            Frame::Bulk(content) if content.len() > bytes_max => {
                length(b'$', content.len(), out);
                self.stack.push(Remainder::Content(content));
            }
            frame => frame.encode(self.protocol, out),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_bounded_and_equal_the_whole_encoding() {
        let long = Frame::bulk(vec![b'v'; 5000]);
        let pairs = vec![(long.clone(), Frame::Null), (Frame::Integer(-1), Frame::Set(vec![Frame::OK; 900]))];
        let elements = vec![
            Frame::Map(pairs.clone()),
            Frame::NestedMap(pairs.clone()),
            Frame::Pairs(pairs),
            Frame::Array(Vec::new()),
        ];
        let frame = Frame::Several(vec![Frame::Push(elements), Frame::bulk(""), long]);
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            let mut expected = BytesMut::new();
            frame.encode(protocol, &mut expected);
            for cost_max in [1, 700, 5000, 1 << 30] {
                let mut encoder = FrameEncoder::new(frame.clone(), protocol);
                let mut out = BytesMut::new();
                while !encoder.has_finished() {
                    let cost = encoder.advance(cost_max, &mut out);
                    assert!(cost <= cost_max + 2 * ELEMENT_COST_BYTES, "{cost} of {cost_max}");
                }
                assert_eq!(out, expected, "{protocol:?} in steps of {cost_max}");
            }
        }
    }
}
