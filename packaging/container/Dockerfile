# Built by packaging/build image, from the top of the repository.
FROM rust:1.95-slim-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked -p raft-server && strip target/dist/raft-server

FROM debian:bookworm-slim
RUN useradd --system --uid 10001 --user-group --home-dir /var/lib/raft --create-home raft
COPY --from=build /src/target/dist/raft-server /usr/local/bin/
COPY LICENSE /usr/share/doc/raft-server/copyright
COPY packaging/THIRD-PARTY-LICENSES /usr/share/doc/raft-server/
USER 10001:10001
WORKDIR /var/lib/raft
VOLUME /var/lib/raft
EXPOSE 12000
ENTRYPOINT ["raft-server"]
