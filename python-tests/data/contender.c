/* C's program for test_lock_conformance.py. */
#define _POSIX_C_SOURCE 200809L
#include <inttypes.h>
#include <pthread.h>
#include <poll.h>
#include <stdatomic.h>
#include <string.h>
#include <unistd.h>

#include "../../raft-ffi/tests/check.h"

static raft_node *node;
static raft_client *client;
static raft_queue *queue;
static atomic_bool is_stopping;

static void log_line(raft_log_level level, const char *target, const char *message, void *unused)
{
    (void)level, (void)unused;
    fprintf(stderr, "%s: %s\n", target, message);
}

static void *stop_at_end_of_input(void *unused)
{
    char byte;
    CHECK(read(0, &byte, 1) == 0);
    is_stopping = true;
    if (node)
        CHECK(!raft_node_stop(node, 0));
    else
        CHECK(!(queue ? raft_queue_cancel(queue, NULL) : raft_client_stop(client)));
    return unused;
}

static void report(const raft_lock *lock)
{
    printf("held, token %" PRIu64 "\n", raft_lock_token(lock));
    fflush(stdout);
}

static raft_status follow_events(raft_lock **lock)
{
    raft_event event = {.size = sizeof event, .more = true};
    while (event.more) {
        poll(&(struct pollfd){.fd = raft_queue_fd(queue), .events = POLLIN}, 1, -1);
        if (raft_queue_next(queue, &event) && event.lock)
            report(*lock = event.lock);
    }
    return event.status;
}

static raft_status hold(raft_lock *lock)
{
    report(lock);
    while (!is_stopping)
        if (raft_lock_wait_lost(lock, 50) == RAFT_OK)
            return RAFT_LEASE_NOT_FOUND;
    return RAFT_OK;
}

/* Holds a plain lease or a lock until the end of the input. Only then asks whether it is still held. */
static bool lasts_until_end_of_input(bool is_lock, const char *name, uint32_t ttl_ms)
{
    raft_lock *lock = NULL;
    raft_lease *lease = NULL;
    if (is_lock) {
        CHECK(!raft_client_campaign(client, name, "v", ttl_ms, 0, &lock));
    } else {
        CHECK(!raft_client_lease(client, ttl_ms, 0, &lease));
        raft_write_options options = {.size = sizeof options, .lease = raft_lease_id(lease)};
        CHECK(!raft_client_set_text_with(client, name, "v", &options, 0, NULL));
    }
    printf("held, token %" PRIu64 "\n", is_lock ? raft_lock_token(lock) : raft_lease_id(lease));
    fflush(stdout);
    CHECK(getchar() == EOF);
    bool is_held = is_lock ? raft_lock_is_held(lock) : raft_lease_is_held(lease);
    raft_lock_free(lock);
    raft_lease_free(lease);
    return is_held;
}

int main(int count, char **arguments)
{
    CHECK(count == 7 && !raft_set_log_callback(log_line, NULL, RAFT_LOG_WARN));
    const char *mode = arguments[1], *port = arguments[2], *peers = arguments[3], *name = arguments[4];
    uint32_t ttl_ms = atoi(arguments[5]), timeout_ms = atoi(arguments[6]);
    if (strstr(mode, "node")) {
        raft_node_config *config;
        CHECK(!raft_node_config_new("node_2", atoi(port), &config));
        CHECK(!raft_node_config_set_peers(config, peers));
        CHECK(!raft_node_open(config, &node) && !raft_node_start(node) && !raft_node_client(node, &client));
        CHECK(!timeout_ms || !raft_node_ready(node, 60000));
    } else {
        char endpoint[32];
        snprintf(endpoint, sizeof endpoint, "127.0.0.1:%s", port);
        raft_client_config *config;
        CHECK(!raft_client_config_new(&config) && !raft_client_config_set_endpoints(config, endpoint));
        CHECK(!raft_client_open(config, &client));
    }
    if (!strcmp(mode, "lease") || !strcmp(mode, "lock"))
        return lasts_until_end_of_input(!strcmp(mode, "lock"), name, ttl_ms) ? 0 : 3;
    if (strstr(mode, "queue")) {
        CHECK(!raft_client_queue(client, &queue));
        CHECK(!raft_queue_campaign(queue, name, "v", ttl_ms, timeout_ms, NULL));
    }
    pthread_t stopper;
    CHECK(!pthread_create(&stopper, NULL, stop_at_end_of_input, NULL));

    raft_lock *lock = NULL;
    raft_status status =
        queue ? follow_events(&lock) : raft_client_campaign(client, name, "v", ttl_ms, timeout_ms, &lock);
    if (!queue && lock)
        status = hold(lock);
    if (is_stopping)
        pthread_join(stopper, NULL);
    raft_lock_free(lock);
    CHECK(is_stopping || status == RAFT_LEASE_NOT_FOUND || status == RAFT_CONFLICT);
    return is_stopping ? 0 : status == RAFT_CONFLICT ? 4 : 3;
}
