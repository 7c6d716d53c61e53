# The load and its checker, for the scenarios on Docker Compose and kind. BINARIES is as in docker/node.Dockerfile.
ARG BINARIES=prebuilt
ARG RUST_VERSION=1.100

FROM rust:${RUST_VERSION}-slim-bookworm AS source
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/target,sharing=locked \
    docker/sync-mtimes /target/sources \
    && RUSTFLAGS="--remap-path-prefix=/usr/local/cargo=/cargo" CARGO_INCREMENTAL=0 CARGO_TARGET_DIR=/target \
        cargo build --release --locked --package lockstep-drill-cli --bin lockstep-drill \
    && strip --strip-debug -o /lockstep-drill /target/release/lockstep-drill

FROM scratch AS prebuilt
COPY docker/prebuilt/lockstep-drill /lockstep-drill

FROM ${BINARIES} AS binaries

FROM debian:bookworm-slim AS files
COPY docker/runtime-root /runtime-root
COPY --from=binaries /lockstep-drill /root-of-image/usr/local/bin/lockstep-drill
RUN /runtime-root /root-of-image lockstep-drill

FROM scratch
COPY --from=files /root-of-image/ /
USER 65532:65532
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/lockstep-drill"]
