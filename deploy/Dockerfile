# The minimal image: one static binary, the certificates of public authorities, a folder for the data. No shell, no libc.
#   docker build --file deploy/Dockerfile --tag klamm .
# The Kafka-compatible image adds a shell, Kafka's commands, and the scripts and folders of Kafka's images.
#   docker build --file deploy/Dockerfile --target kafka --tag klamm-kafka .
# scripts/build-image makes either image from a binary built on this machine, and pulls nothing.
ARG RUST=1.100
FROM rust:${RUST}-bookworm AS files
# `release` and `quick` build a slower program in a fraction of the time. `quick` needs no musl: its image includes glibc.
ARG PROFILE=fastest
RUN [ "$PROFILE" = quick ] || { apt-get update && apt-get install -y --no-install-recommends musl-tools \
 && rustup target add "$(uname -m)-unknown-linux-musl" && rustup component add llvm-tools; }
WORKDIR /source
COPY . .
# The commit that `klamm --version` shows: the build context has no git history.
ARG KLAMM_COMMIT
# With these caches, a change to the source recompiles only the crates that it affects.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/source/target,sharing=locked \
    triple=$(uname -m)-unknown-linux-musl \
 && binary=target/$triple/$PROFILE/klamm \
 && case $PROFILE in \
    fastest) scripts/lib/build-fastest "$triple" ;; \
    quick) cargo build --profile quick --locked --package klamm && binary=target/quick/klamm ;; \
    *) cargo build --profile "$PROFILE" --locked --target "$triple" --package klamm ;; \
    esac \
 && mkdir -p /image/folders/var/lib/klamm /image/folders/tmp \
 && chmod 1777 /image/folders/tmp \
 && strip --output-file /image/klamm "$binary" \
 && deploy/copy-libraries /image/klamm /image/base \
 && deploy/copy-notices /image/base \
 && cp /etc/ssl/certs/ca-certificates.crt /image/ca-certificates.crt

FROM scratch AS minimal
# The libraries share a layer with the notices: a static binary has none, and Docker's legacy builder fails on an empty layer.
COPY --from=files /image/base/ /
COPY --from=files /image/klamm /usr/bin/klamm
COPY --from=files /image/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# Folders that exist in the source keep mode and owner. A fresh volume gets its owner from /var/lib/klamm.
COPY --from=files --chown=10001:10001 /image/folders/ /
ENV PATH=/usr/bin KLAMM_DATA_DIR=/var/lib/klamm
USER 10001:10001
WORKDIR /var/lib/klamm
VOLUME /var/lib/klamm
# Kafka clients; gRPC between nodes; metrics and health by HTTP.
EXPOSE 9092 9190 7080
HEALTHCHECK --interval=2s --timeout=6s --start-period=60s --retries=3 CMD ["klamm", "healthcheck"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["klamm"]
CMD ["server"]

FROM files AS kafka-files
RUN apt-get update && apt-get install -y --no-install-recommends busybox netcat-openbsd \
 && deploy/kafka-image/assemble /image/kafka

# Like Kafka's images, this one has no health check: it also runs helper containers, which have no node.
FROM scratch AS kafka
COPY --from=kafka-files /image/kafka/ /
COPY --from=files /image/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=files /image/base/ /
COPY --from=files /image/klamm /usr/bin/klamm
# Apache's and Confluent's images run as user 1000. Bitnami's image and OpenShift use other users in group 0.
RUN klamm install-kafka-commands /usr/bin && klamm install-kafka-commands /opt/kafka/bin \
 && set -- /bitnami /etc/confluent /etc/kafka /home/appuser /kafka /mnt/shared /opt/kafka /tmp/* /var/lib/kafka /var/log/kafka \
 && chown -hR 1000:0 "$@" && chmod -R g+w "$@" && chmod 1777 /tmp
ENV KLAMM_DEFAULT_DATA_DIR=/var/lib/kafka/data
USER 1000
WORKDIR /home/appuser
VOLUME /var/lib/kafka/data
EXPOSE 9092
CMD ["/etc/kafka/docker/run"]

# The last stage is the default target.
FROM minimal
