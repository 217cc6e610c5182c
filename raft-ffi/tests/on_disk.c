/* A state machine that keeps its state on disk. Its arguments are a free port and a directory. */
#define _POSIX_C_SOURCE 200809L

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <raft.h>

#include "check.h"

enum { TIMEOUT_MS = 60000 };

/* A sum. Its file has the sum and the mark. The other members count what the library does. */
typedef struct {
    long sum;
    char file[600];
    int opened, closed, applied, destroyed;
    int queries; /* A copy ends only after one more. */
    int copies;
} total;

static void wait_for(int *count, int wanted)
{
    struct timespec moment = {0, 2000000};
    while (__atomic_load_n(count, __ATOMIC_SEQ_CST) < wanted)
        nanosleep(&moment, NULL);
}

static int read_file(const char *path, long *sum, char mark[33])
{
    FILE *file = fopen(path, "r");
    int found = file && fscanf(file, "%ld %32s", sum, mark) == 2;
    if (file)
        fclose(file);
    return found;
}

static void write_file(const char *path, long sum, const char *mark)
{
    FILE *file = fopen(path, "w");
    CHECK(file && fprintf(file, "%ld %s", sum, mark) > 0 && fclose(file) == 0);
}

static void open_total(void *user_data, const char *folder, raft_reply *reply)
{
    total *it = (total *)user_data;
    char mark[33];
    CHECK(it->opened++ == it->closed);
    it->sum = 0;
    snprintf(it->file, sizeof it->file, "%s/total", folder);
    if (read_file(it->file, &it->sum, mark))
        raft_reply_write(reply, mark, strlen(mark));
}

static void save_total(void *user_data, const char *mark, raft_reply *reply)
{
    (void)reply;
    CHECK(strlen(mark) == 32);
    write_file(((total *)user_data)->file, ((total *)user_data)->sum, mark);
}

static void copy_total(void *user_data, const char *folder, raft_reply *reply)
{
    total *it = (total *)user_data;
    char mark[33], path[600];
    long sum;
    int queries = __atomic_load_n(&it->queries, __ATOMIC_SEQ_CST);
    (void)reply;
    __atomic_add_fetch(&it->copies, 1, __ATOMIC_SEQ_CST);
    wait_for(&it->queries, queries + 1);
    snprintf(path, sizeof path, "%s/total", folder);
    CHECK(read_file(it->file, &sum, mark));
    write_file(path, sum, mark);
}

static void close_total(void *user_data)
{
    ((total *)user_data)->closed++;
}

static void apply(void *user_data, const raft_command *commands, size_t count)
{
    total *it = (total *)user_data;
    size_t n;
    for (n = 0; n < count; n++, it->applied++)
        it->sum += atol((const char *)commands[n].data);
}

static void query(void *user_data, const void *question, size_t size, raft_reply *reply)
{
    total *it = (total *)user_data;
    char answer[40];
    (void)question, (void)size;
    raft_reply_write(reply, answer, (size_t)snprintf(answer, sizeof answer, "%ld", it->sum));
    __atomic_add_fetch(&it->queries, 1, __ATOMIC_SEQ_CST);
}

static void destroy(void *user_data)
{
    total *it = (total *)user_data;
    CHECK(it->opened == it->closed);
    it->destroyed++;
}

static void add(raft_node *node, const char *number)
{
    raft_value *answer;
    CHECK(THROUGH(node, raft_client_propose, number, strlen(number), TIMEOUT_MS, &answer) == RAFT_OK);
    raft_value_free(answer);
}

static void check_sum(raft_node *node, const char *wanted)
{
    raft_value *answer;
    CHECK(THROUGH(node, raft_client_query, "", 0, RAFT_CONSISTENCY_DEFAULT, TIMEOUT_MS, &answer) == RAFT_OK);
    CHECK(strcmp(raft_value_data(answer), wanted) == 0);
    raft_value_free(answer);
}

static total state;

/* Goes on with the node while its copy is being written. */
static void *during_the_copy(void *node)
{
    wait_for(&state.copies, 1);
    add((raft_node *)node, "20");
    check_sum((raft_node *)node, "23");
    return NULL;
}

int main(int argc, char **argv)
{
    raft_state_machine machine;
    raft_node_config *config;
    raft_node *node;
    pthread_t thread;
    char peers[40];
    uint64_t index, bytes, took_ms;
    CHECK(argc == 3);
    memset(&machine, 0, sizeof machine);
    machine.size = sizeof machine, machine.name = "total", machine.version = 1, machine.user_data = &state;
    machine.apply = apply, machine.query = query, machine.destroy = destroy;
    machine.open = open_total, machine.save = save_total, machine.close = close_total;
    CHECK(raft_node_config_new("n", (unsigned short)atoi(argv[1]), &config) == RAFT_OK);
    snprintf(peers, sizeof peers, "n=127.0.0.1:%s", argv[1]);
    CHECK(raft_node_config_set_peers(config, peers) == RAFT_OK);
    CHECK(raft_node_config_set_data_dir(config, argv[2]) == RAFT_OK);
    CHECK(raft_node_config_set_state_machine(config, &machine) == RAFT_NULL_ARGUMENT);
    CHECK(strstr(raft_last_error_message(), "callback `copy` is NULL"));
    machine.copy = copy_total;
    CHECK(raft_node_config_set_state_machine(config, &machine) == RAFT_OK);
    CHECK(raft_node_open(config, &node) == RAFT_OK && raft_node_start(node) == RAFT_OK);
    raft_node_config_free(config);

    add(node, "1");
    add(node, "2");
    CHECK(pthread_create(&thread, NULL, during_the_copy, node) == 0);
    CHECK(THROUGH(node, raft_client_snapshot, TIMEOUT_MS, &index, &bytes, &took_ms) == RAFT_OK);
    CHECK(pthread_join(thread, NULL) == 0);
    add(node, "100");
    CHECK(raft_node_stop(node, 0) == RAFT_OK && state.opened == 1 && state.closed == 1);

    /* The stop has saved the state, so no command is applied again. */
    CHECK(raft_node_start(node) == RAFT_OK);
    check_sum(node, "123");
    CHECK(raft_node_stop(node, 0) == RAFT_OK && state.opened == 2 && state.applied == 4);

    /* The folder is only a cache. */
    CHECK(remove(state.file) == 0 && raft_node_start(node) == RAFT_OK);
    check_sum(node, "123");
    raft_node_free(node);
    CHECK(state.opened == 4 && state.applied == 6 && state.destroyed == 1);
    puts("on disk");
    return 0;
}
