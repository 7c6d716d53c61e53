# Debian's Redis, with the user and the directory of the official image: the scenarios need no other base image.
FROM debian:bookworm-slim
RUN apt-get -o Acquire::Retries=3 update \
    && apt-get -o Acquire::Retries=3 install --yes --no-install-recommends redis-server \
    && install -d -o redis -g redis /data
