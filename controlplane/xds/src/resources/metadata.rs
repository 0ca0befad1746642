//! Envoy's `Metadata` with its keys in order. The generated type holds them in a hash map, which encodes differently
//! each time, and a version is a hash of the bytes.

use std::collections::BTreeMap;

use envoy_types::pb::google::protobuf::Value;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(super) struct OrderedMetadata {
    #[prost(btree_map = "string, message", tag = "1")]
    filter_metadata: BTreeMap<String, OrderedStruct>,
}

#[derive(Clone, PartialEq, Message)]
struct OrderedStruct {
    #[prost(btree_map = "string, message", tag = "1")]
    fields: BTreeMap<String, Value>,
}

impl OrderedMetadata {
    pub(super) fn new(filter: &str, fields: BTreeMap<String, Value>) -> Self {
        Self { filter_metadata: [(filter.to_owned(), OrderedStruct { fields })].into() }
    }
}
