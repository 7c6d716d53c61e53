# Debian 12 with the languages that the tests need, for .ci/in-debian.
ARG RUST_VERSION
FROM rust:${RUST_VERSION}-bookworm AS rust

FROM python:3.15-bookworm
COPY --from=rust /usr/local/cargo /usr/local/cargo
COPY --from=rust /usr/local/rustup /usr/local/rustup
COPY --from=golang:1.27-bookworm /usr/local/go /usr/local/go
COPY --from=node:26-bookworm /usr/local /opt/node
COPY --from=maven:3.10-eclipse-temurin-25 /opt/java/openjdk /opt/java
COPY --from=maven:3.10-eclipse-temurin-25 /usr/share/maven /opt/maven
ENV CARGO_HOME=/usr/local/cargo RUSTUP_HOME=/usr/local/rustup JAVA_HOME=/opt/java \
    PATH=/usr/local/cargo/bin:/usr/local/go/bin:/opt/node/bin:/opt/java/bin:/opt/maven/bin:$PATH
RUN rustup component add clippy rustfmt
