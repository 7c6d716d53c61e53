//! Generated gRPC types and services, one module a package; see `lockstep/**/*.proto`.
//!
//! Invariant: `gen` is what `make gen` writes, byte for byte; a test compares.

/// Users, roles and tokens.
pub mod auth {
    /// Version 1.
    pub mod v1 {
        include!("gen/lockstep.auth.v1.rs");
    }
}

/// The coherent cache.
pub mod cache {
    /// Version 1.
    pub mod v1 {
        include!("gen/lockstep.cache.v1.rs");
    }
}

/// Clusters: nodes, shards, leaders.
pub mod cluster {
    /// Version 1.
    pub mod v1 {
        include!("gen/lockstep.cluster.v1.rs");
    }
}

/// Slow requests, and what is hot or large.
pub mod diagnostics {
    /// Version 1.
    pub mod v1 {
        include!("gen/lockstep.diagnostics.v1.rs");
    }
}

/// Locks.
pub mod lock {
    /// Version 1.
    pub mod v1 {
        include!("gen/lockstep.lock.v1.rs");
    }
}

/// Message queues.
pub mod queue {
    /// Version 1.
    pub mod v1 {
        include!("gen/lockstep.queue.v1.rs");
    }
}

/// What nodes say to each other.
pub mod raft {
    /// Version 2.
    pub mod v2 {
        include!("gen/lockstep.raft.v2.rs");
    }
}

/// Sessions.
pub mod session {
    /// Version 1.
    pub mod v1 {
        include!("gen/lockstep.session.v1.rs");
    }
}

/// Metadata with any value, on a `Sessions` or `ExecuteStream` that its client can do without. Nodes count such streams
/// apart from the others, so batching never costs a caller a stream that it needs.
pub const OPTIONAL_STREAM: &str = "lockstep-optional-stream";

/// All of the above as an encoded `FileDescriptorSet`, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("gen/descriptors.bin");
