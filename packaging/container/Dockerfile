# Built by `packaging/build image`, which prepares the context: root/ has the static server and the licences, and
# empty/ is an empty directory. No step runs a program, so any host can build the image for any architecture.
FROM scratch
COPY root/ /
# A new volume inherits the owner of the directory that it is mounted on.
COPY --chown=10001:10001 empty/ /var/lib/raft/
COPY --chown=10001:10001 empty/ /certs/
COPY --chown=10001:10001 empty/ /tmp/
ENV PATH=/usr/local/bin HOME=/var/lib/raft
USER 10001:10001
WORKDIR /var/lib/raft
VOLUME /var/lib/raft
EXPOSE 12000
ENTRYPOINT ["raft-server"]
