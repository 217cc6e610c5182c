/*
 * A program with a node in it, as test_repeated_restarts.py starts it again and again: it logs, forks workers
 * that live on, changes its directory, writes until SIGTERM comes, and stops the node. PORT on the command
 * line; the directory is the one it is started in.
 */
#define _POSIX_C_SOURCE 200809L

#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <raft.h>

static void log_line(raft_log_level level, const char *target, const char *message, void *nothing)
{
    (void)nothing;
    fprintf(stderr, "%d %s: %s\n", (int)level, target, message);
}

static void check(raft_status status, const char *what)
{
    if (status != RAFT_OK) {
        printf("failed: %s: %s\n", what, raft_last_error_message());
        exit(1);
    }
}

/* A worker does not use the node, may create a client, and outlives the program. */
static void work(raft_client *local, const char *address)
{
    if (raft_client_set_text(local, "k", "v", 0, NULL) != RAFT_FORKED)
        puts("failed: the worker writes through its parent's node");
    raft_client_config *config = NULL;
    raft_client *client = NULL;
    check(raft_client_config_new(&config), "the worker's configuration");
    check(raft_client_config_set_endpoints(config, address), "the worker's endpoint");
    check(raft_client_open(config, &client), "the worker's client");
    raft_client_set_text(client, "worker", "was here", 2000, NULL); /* the node may be gone already */
    fflush(stdout);
    sleep(1);
    _exit(0);
}

static void *keep_writing(void *local)
{
    uint64_t n = 0;
    raft_value *value = NULL;
    raft_status status = raft_client_get(local, "n", RAFT_CONSISTENCY_DEFAULT, 0, &value);
    if (status == RAFT_OK)
        n = strtoull(raft_value_json(value), NULL, 10);
    else if (status != RAFT_NOT_FOUND)
        return NULL; /* the node was stopped before the read */
    raft_value_free(value);
    printf("found %" PRIu64 "\n", n);
    for (;;) {
        char json[32];
        snprintf(json, sizeof json, "%" PRIu64, ++n);
        if (raft_client_set_json(local, "n", json, 0, NULL) != RAFT_OK)
            return NULL;
        printf("wrote %" PRIu64 "\n", n);
        fflush(stdout);
    }
}

int main(int argc, char **argv)
{
    char peers[64], address[32];
    raft_node_config *config = NULL;
    raft_node *node = NULL;
    raft_client *local = NULL;
    if (argc != 2)
        return 2;
    snprintf(address, sizeof address, "127.0.0.1:%s", argv[1]);
    snprintf(peers, sizeof peers, "solo=%s", address);
    check(raft_set_log_callback(log_line, NULL, RAFT_LOG_DEBUG), "the log");
    check(raft_node_config_new("solo", (uint16_t)atoi(argv[1]), &config), "the configuration");
    check(raft_node_config_set_peers(config, peers), "the members");
    check(raft_node_open(config, &node), "the node");
    raft_node_config_free(config);
    check(raft_node_start(node), "the start");
    check(raft_node_client(node, &local), "the node's client");

    /* After the start: had one of the node's threads not blocked it, the signal would end the process there. */
    sigset_t stopping;
    int number;
    sigemptyset(&stopping);
    sigaddset(&stopping, SIGTERM);
    pthread_sigmask(SIG_BLOCK, &stopping, NULL);
    puts("ready");
    fflush(stdout);
    for (int n = 0; n < 2; n++)
        if (fork() == 0)
            work(local, address);
    if (chdir("/") != 0)
        return 3;
    pthread_t writer;
    pthread_create(&writer, NULL, keep_writing, local);
    sigwait(&stopping, &number);
    check(raft_node_stop(node, 0), "the stop");
    pthread_join(writer, NULL);
    raft_client_free(local);
    raft_node_free(node);
    puts("stopped");
    return 0;
}
