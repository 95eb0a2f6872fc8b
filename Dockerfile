# Builds the same image as `make image`: docker build -t ichor-agent .
FROM rust:1.95.0-bookworm AS build
COPY . /ichor
RUN /ichor/deploy/image.sh files /image

FROM scratch
COPY --from=build /image /
USER 65532:65532
ENTRYPOINT ["/ichor-agent"]
