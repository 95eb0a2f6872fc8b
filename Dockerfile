# Builds the same image as `make image`: docker build -t ichor-agent .
FROM --platform=$BUILDPLATFORM rust:1.95.0-bookworm AS build
ARG BUILDARCH TARGETARCH
# Cross-compiling is much faster than emulating the compiler.
RUN [ "$BUILDARCH" = "$TARGETARCH" ] || { \
    apt-get update && apt-get install --yes "crossbuild-essential-$TARGETARCH" && \
    rustup target add x86_64-unknown-linux-gnu aarch64-unknown-linux-gnu; }
COPY . /ichor
RUN --mount=type=cache,target=/ichor/target /ichor/deploy/image.sh files "$TARGETARCH" /image

FROM scratch
COPY --from=build /image /
USER 65532:65532
ENTRYPOINT ["/ichor-agent"]
