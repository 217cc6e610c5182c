/* A node with two sums on disk, "a" and "b", that runs until its stdin ends. Arguments: ID PORT PEERS DIR.
 * Files in the working directory, such as "crash-in-copy", inject faults into "a". */
#define _POSIX_C_SOURCE 200809L

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <raft.h>

#include "check.h"

typedef struct {
    long sum, applied, opened;
    char folder[600], checkpoint[700], saved[80];
} total;

static total totals[2];

static int has_fault(total *it, const char *name)
{
    return it == totals && access(name, F_OK) == 0;
}

static void crash_at(total *it, const char *name)
{
    if (has_fault(it, name) && remove(name) == 0)
        _exit(9);
}

static void write_saved(total *it, const char *folder)
{
    char path[700], staged[700];
    snprintf(path, sizeof path, "%s/total", folder);
    snprintf(staged, sizeof staged, "%s/staged", folder);
    FILE *file = fopen(staged, "w");
    CHECK(file && fputs(it->saved, file) >= 0 && fclose(file) == 0 && rename(staged, path) == 0);
}

static void open_total(void *user_data, const char *folder, raft_reply *reply)
{
    total *it = user_data;
    char path[700], mark[33];
    it->sum = 0, it->opened++;
    snprintf(it->folder, sizeof it->folder, "%s", folder);
    snprintf(it->checkpoint, sizeof it->checkpoint, "%s/checkpoint", folder);
    snprintf(path, sizeof path, "%s/total", folder);
    FILE *file = fopen(path, "r");
    if (file) {
        CHECK(fscanf(file, "%ld %32s", &it->sum, mark) == 2 && fclose(file) == 0);
        raft_reply_write(reply, mark, strlen(mark));
    }
}

static void save_total(void *user_data, const char *mark, raft_reply *reply)
{
    total *it = user_data;
    crash_at(it, "crash-before-save");
    /* Some databases prepare a view for `copy` like this. */
    if (!has_fault(it, "keep-checkpoint"))
        rmdir(it->checkpoint);
    if (mkdir(it->checkpoint, 0700) != 0)
        raft_reply_fail(reply, "the checkpoint exists");
    snprintf(it->saved, sizeof it->saved, "%ld %s", it->sum, mark);
    write_saved(it, it->folder);
    crash_at(it, "crash-after-save");
}

static void copy_total(void *user_data, const char *folder, raft_reply *reply)
{
    while (has_fault(user_data, "block-copy"))
        nanosleep(&(struct timespec){0, 2000000}, NULL);
    write_saved(user_data, folder);
    CHECK(rmdir(((total *)user_data)->checkpoint) == 0);
    crash_at(user_data, "crash-in-copy");
    if (has_fault(user_data, "fail-copy"))
        raft_reply_fail(reply, "the file cannot be written");
}

static void close_total(void *user_data)
{
    crash_at(user_data, "crash-in-close");
}

static void apply(void *user_data, const raft_command *commands, size_t count)
{
    total *it = user_data;
    char text[40];
    for (size_t n = 0; n < count; n++, it->applied++) {
        it->sum += atol(commands[n].data) + has_fault(it, "miscount");
        raft_reply_write(commands[n].reply, text, (size_t)snprintf(text, sizeof text, "%ld", it->sum));
    }
}

static void query(void *user_data, const void *request, size_t size, raft_reply *reply)
{
    total *it = user_data;
    char text[80];
    (void)request, (void)size;
    snprintf(text, sizeof text, "%ld %ld %ld", it->sum, it->applied, it->opened);
    raft_reply_write(reply, text, strlen(text));
}

int main(int argc, char **argv)
{
    raft_node_config *config;
    raft_node *node;
    CHECK(argc == 5 && raft_node_config_new(argv[1], (uint16_t)atoi(argv[2]), &config) == RAFT_OK);
    CHECK(raft_node_config_set_peers(config, argv[3]) == RAFT_OK);
    CHECK(raft_node_config_set_data_dir(config, argv[4]) == RAFT_OK);
    CHECK(raft_node_config_set(config, "snapshot_mib", "1") == RAFT_OK);
    CHECK(raft_node_config_set_request_timeout_ms(config, 60000) == RAFT_OK);
    for (int n = 0; n < 2; n++) {
        raft_state_machine machine = {
            .size = sizeof machine, .name = n ? "b" : "a", .version = 1, .user_data = &totals[n],
            .apply = apply, .query = query, .open = open_total, .save = save_total, .copy = copy_total,
            .close = close_total,
        };
        CHECK(raft_node_config_add_state_machine(config, &machine) == RAFT_OK);
    }
    CHECK(raft_node_open(config, &node) == RAFT_OK && raft_node_start(node) == RAFT_OK);
    while (getchar() != EOF) {}
    CHECK(raft_node_stop(node, 60000) == RAFT_OK);
    raft_node_free(node);
    raft_node_config_free(config);
    return 0;
}
