//! Messages whose type is known only when the program runs, for tonic.
//!
//! Invariant: the bytes are those that generated types would write and read.

use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// Writes any message, and reads those of one type.
#[derive(Clone)]
pub(super) struct Answering(pub(super) MessageDescriptor);

/// Writes any message.
pub(super) struct Asking;

impl Codec for Answering {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Asking;
    type Decoder = Self;

    fn encoder(&mut self) -> Asking {
        Asking
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for Asking {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, message: DynamicMessage, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message
            .encode(out)
            .map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for Answering {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        DynamicMessage::decode(self.0.clone(), bytes)
            .map(Some)
            .map_err(|error| Status::internal(error.to_string()))
    }
}
