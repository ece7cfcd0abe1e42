# docker build --tag zmsctl .
# docker build --tag zms-orders --target orders .    # the example service

FROM rust:1.100-bookworm AS source
WORKDIR /src
COPY . .

FROM source AS build-zmsctl
RUN cargo install --locked --path zmsctl --features zookeeper-tls --root /out

FROM source AS build-orders
RUN cargo build --locked --release --bin axum_orders --features zms-sdk/ssl

FROM debian:bookworm-slim AS runtime
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates libssl3 \
    && rm -rf /var/lib/apt/lists/*
USER 65532:65532

FROM runtime AS orders
COPY --from=build-orders /src/target/release/axum_orders /usr/local/bin/
ENV ZMS_HTTP=0.0.0.0:8080
EXPOSE 8080
ENTRYPOINT ["axum_orders"]

FROM runtime AS zmsctl
COPY --from=build-zmsctl /out/bin/zmsctl /usr/local/bin/
EXPOSE 9480
ENTRYPOINT ["zmsctl"]
