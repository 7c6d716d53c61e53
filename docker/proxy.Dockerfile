# Debian's HAProxy and its libraries, for the service `proxy` of docker-compose.yml.
FROM debian:bookworm-slim AS files
RUN apt-get -o Acquire::Retries=3 update \
    && apt-get -o Acquire::Retries=3 install --yes --no-install-recommends haproxy
COPY docker/runtime-root /runtime-root
RUN install -D /usr/sbin/haproxy /root-of-image/usr/local/bin/haproxy \
    && /runtime-root /root-of-image haproxy -v \
    && dpkg-query -s haproxy >/root-of-image/var/lib/dpkg/status.d/haproxy \
    && cp --parents /usr/share/doc/haproxy/copyright /root-of-image

FROM scratch
COPY --from=files /root-of-image/ /
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/haproxy"]
