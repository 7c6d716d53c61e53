# The image of lockstep-node. Build it from the root of the repository:
#
#   docker build --file docker/node.Dockerfile --tag lockstep-node .
#
# BINARIES=source (the default) compiles the program here, which takes most of an hour on two cores the first time;
# BINARIES=light compiles the programs of all three images at once, with less optimization;
# BINARIES=prebuilt takes docker/prebuilt/lockstep-node, as `make images BINARIES=prebuilt` puts it there.
# The stages of the others are not built, which takes BuildKit.
ARG BINARIES=source
ARG RUST_VERSION=1.100

FROM rust:${RUST_VERSION}-slim-bookworm AS source
RUN apt-get update \
    && apt-get install --yes --no-install-recommends g++ jq libclang-dev \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# The build context has no .git.
ARG LOCKSTEP_COMMIT
# Paths in the program do not depend on where cargo keeps its registry.
ENV RUSTFLAGS=--remap-path-prefix=/usr/local/cargo=/cargo
# All images and platforms share one cache, so each architecture needs its own directory.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,id=lockstep-target,target=/target,sharing=locked \
    export CARGO_TARGET_DIR="/target/$(uname -m)" \
    && docker/sync-mtimes /target/sources \
    && export XDG_CACHE_HOME="$CARGO_TARGET_DIR" \
    && .ci/rocksdb \
    && export ROCKSDB_LIB_DIR="$(.ci/rocksdb --dir)" ROCKSDB_STATIC=1 \
    && cargo build --profile shipped --locked --package lockstep-node --bin lockstep-node \
    && strip --strip-debug -o /lockstep-node "$CARGO_TARGET_DIR/shipped/lockstep-node"

FROM rust:${RUST_VERSION}-slim-bookworm AS light
RUN apt-get update \
    && apt-get install --yes --no-install-recommends g++ jq libclang-dev \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
ARG LOCKSTEP_COMMIT
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,id=lockstep-target,target=/target,sharing=locked \
    docker/compile-light

FROM scratch AS prebuilt
COPY docker/prebuilt/lockstep-node /lockstep-node

FROM ${BINARIES} AS binaries

FROM debian:bookworm-slim AS files
ARG SOURCE_DATE_EPOCH=0
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates
COPY docker/runtime-root /runtime-root
COPY --from=binaries /lockstep-node /root-of-image/usr/local/bin/lockstep-node
ARG BUILDARCH
ARG TARGETARCH
RUN /runtime-root /root-of-image lockstep-node

FROM scratch
ARG REVISION=unknown
ARG VERSION=0.5.0
LABEL org.opencontainers.image.title="lockstep-node" \
      org.opencontainers.image.description="A node of a Lockstep cluster: locks on Raft" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}" \
      org.opencontainers.image.source="https://github.com/lockstep-dev/lockstep" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.base.name="scratch"
COPY --from=files /root-of-image/ /
USER 65532:65532
# Who runs it says how it is reached (LOCKSTEP_CLIENT_ADVERTISE, LOCKSTEP_PEER_ADVERTISE) and who founds
# the cluster (LOCKSTEP_INITIAL_NODES). A new cluster also needs LOCKSTEP_TLS_DIR and LOCKSTEP_AUTH_DIR, or else
# LOCKSTEP_INSECURE=true.
ENV LOCKSTEP_DATA_DIR=/var/lib/lockstep/data \
    LOCKSTEP_CLIENT_LISTEN=0.0.0.0:7400 \
    LOCKSTEP_PEER_LISTEN=0.0.0.0:7401 \
    LOCKSTEP_HTTP_LISTEN=0.0.0.0:7402 \
    LOCKSTEP_LOG_FORMAT=json
VOLUME /var/lib/lockstep
EXPOSE 7400 7401 7402
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s --retries=3 \
    CMD ["/usr/local/bin/lockstep-node", "health"]
ENTRYPOINT ["/usr/local/bin/lockstep-node"]
CMD ["serve"]
