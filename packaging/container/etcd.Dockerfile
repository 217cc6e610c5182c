# Built by `packaging/build etcd-image`. It has the command, user, working directory and ports of etcd's image, and no
# entry point. In root/, /usr/local/bin/etcd is a link to the server, and every user can write to /tmp.
FROM scratch
COPY root/ /
ENV PATH=/usr/local/bin
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]
