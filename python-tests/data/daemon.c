/* A daemon with a node, a shared list and a client, which does the work of raft_harness/web_app.py. */
#define _POSIX_C_SOURCE 200809L
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include <raft.h>

enum { TTL = 3 };

/* JSON strings, each after a comma. */
static char names[1 << 24];
static size_t length;

static void apply(void *unused, const raft_command *commands, size_t count)
{
    (void)unused;
    for (size_t n = 0; n < count; n++)
        length += (size_t)snprintf(names + length, sizeof names - length, ",\"%s\"", (const char *)commands[n].data);
}

static void snapshot(void *unused, raft_reply *reply)
{
    (void)unused;
    raft_reply_write(reply, names, length);
}

static void restore(void *unused, const void *state, size_t size, raft_reply *reply)
{
    (void)unused, (void)reply;
    memcpy(names, state, length = size);
}

static void query(void *unused, const void *question, size_t size, raft_reply *reply)
{
    (void)question, (void)size;
    raft_reply_write(reply, "[\"\"", 3);
    snapshot(unused, reply);
    raft_reply_write(reply, "]", 1);
}

static double now(void)
{
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (double)time.tv_sec + (double)time.tv_nsec / 1e9;
}

static void work(raft_client *client, const char *host)
{
    raft_write_options if_free = {.size = sizeof if_free, .condition = RAFT_IF_ABSENT};
    double lasts_until = now() + TTL;
    uint64_t token;
    if (raft_client_lease_grant(client, TTL * 1000, 0, &if_free.lease))
        return;
    if (!raft_client_set_text_with(client, "lock", host, &if_free, 0, &token)) {
        double began = now();
        char key[40], *name = key + strlen("names/");
        snprintf(key, sizeof key, "names/%" PRIu64, token);
        raft_value *answer = NULL;
        if (!raft_client_set_text(client, key, "", 0, NULL)
            && !raft_client_propose_on(client, "names", name, strlen(name), 0, &answer)) {
            double ended = now();
            FILE *record = fopen("record", "a");
            fprintf(record, "%s wrote %s\n", host, name);
            if (ended < lasts_until)
                fprintf(record, "%s held %f %f %" PRIu64 "\n", host, began, ended, token);
            fclose(record);
        }
        raft_value_free(answer);
    }
    raft_client_lease_revoke(client, if_free.lease, 0, NULL);
}

/* Arguments: ID PORT PEERS */
int main(int argc, char **argv)
{
    raft_state_machine list = {
        .size = sizeof list, .name = "names", .version = 1,
        .apply = apply, .query = query, .snapshot = snapshot, .restore = restore,
    };
    raft_node_config *config;
    raft_node *node;
    raft_client_config *client_config;
    raft_client *client;
    close(0), close(1), close(2);
    if (argc != 4 || raft_node_config_new(argv[1], (uint16_t)atoi(argv[2]), &config)
        || raft_node_config_set_peers(config, argv[3]) || raft_node_config_add_state_machine(config, &list)
        || raft_node_open(config, &node) || raft_node_start(node) || raft_client_config_new(&client_config)
        || raft_client_config_set_endpoints(client_config, getenv("ENDPOINTS"))
        || raft_client_open(client_config, &client))
        return EXIT_FAILURE;
    for (;;) {
        work(client, argv[1]);
        fputs("Some library writes this to a descriptor that is no longer stderr.\n", stderr);
        nanosleep(&(struct timespec){.tv_nsec = 100000000}, NULL);
    }
}
