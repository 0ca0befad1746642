# The control plane's image: `docker build -t portolan .`. The example's backend and client, for a trial:
# `docker build --target example -t portolan-example .`.
#
# `cargo clusters` builds both on stand-ins for the base images: see chaos-tests/clusters/images.sh.
#
# One Debian release builds and runs, so that the C library is the one that was linked against: the tests run on that
# library, its resolver and its allocator, which a static musl build would not have.
FROM rust:1.100-slim-trixie AS source
WORKDIR /src
COPY . .

# The cache outlives a checkout, and cargo compares times: sources that are older than what was built last would not be built.
# Without --package, or beside an example, the program would get the features that tests need.
FROM source AS build
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target,sharing=locked \
    find . -path ./target -prune -o -type f -exec touch {} + \
    && cargo build --locked --release --package portolan-controlplane --bin portolan \
    && mkdir /out && cp target/release/portolan /out/

FROM source AS build-example
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target,sharing=locked \
    find . -path ./target -prune -o -type f -exec touch {} + \
    && cargo build --locked --release --package portolan-client --example backend --example call \
    && mkdir /out && cp target/release/examples/backend target/release/examples/call /out/

FROM gcr.io/distroless/cc-debian13:nonroot AS example
COPY --from=build-example /out/backend /out/call /usr/local/bin/
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/backend", "0.0.0.0:50051"]

# No shell, no package manager. It runs with a read-only root file system: only --data-dir is written to.
FROM gcr.io/distroless/cc-debian13:nonroot
COPY --from=build /out/portolan /usr/local/bin/portolan
USER 65532:65532
EXPOSE 7443 7444 7481
ENTRYPOINT ["/usr/local/bin/portolan"]
