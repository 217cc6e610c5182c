/* A forked child closes all descriptors and opens its own sockets. A new client must not touch them. */
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "../../raft-ffi/tests/check.h"

enum { SOCKETS = 80, TIMEOUT_MS = 60000 };

static raft_client *use_a_new_client(const char *endpoints)
{
    raft_client_config *config;
    raft_range range = {.size = sizeof range, .key = "k"};
    raft_client *client;
    raft_lock *lock;
    raft_watch *watch;
    raft_result *changes;
    CHECK(raft_client_config_new(&config) == RAFT_OK);
    CHECK(raft_client_config_set_endpoints(config, endpoints) == RAFT_OK);
    CHECK(raft_client_open(config, &client) == RAFT_OK);
    CHECK(raft_client_lock(client, "job", TIMEOUT_MS, TIMEOUT_MS, &lock) == RAFT_OK);
    CHECK(raft_client_watch_range(client, &range, 0, TIMEOUT_MS, &watch) == RAFT_OK);
    CHECK(raft_client_set_text(client, "k", "v", TIMEOUT_MS, NULL) == RAFT_OK);
    CHECK(raft_watch_next_changes(watch, TIMEOUT_MS, &changes) == RAFT_OK);
    CHECK(raft_lock_release(lock, TIMEOUT_MS) == RAFT_OK);
    raft_result_free(changes);
    raft_watch_free(watch);
    raft_lock_free(lock);
    raft_client_config_free(config);
    return client;
}

int main(int argc, char **argv)
{
    int ends[SOCKETS], status;
    char received[8];
    CHECK(argc == 2);
    raft_client *inherited = use_a_new_client(argv[1]);
    if (fork() == 0) {
        for (int n = 3; n < 1024; n++) close(n);
        for (int n = 0; n < SOCKETS; n += 2)
            CHECK(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends + n) == 0);
        for (int n = 0; n < SOCKETS; n++) CHECK(write(ends[n], "reply", 5) == 5);
        raft_client_free(inherited);
        raft_client_free(use_a_new_client(argv[1]));
        for (int n = 0; n < SOCKETS; n++) CHECK(read(ends[n], received, sizeof received) == 5);
        return 0;
    }
    CHECK(wait(&status) > 0 && status == 0);
    raft_client_free(inherited);
    return 0;
}
