/*
 * The program of the C rows: `store ADDRESS` is a client, and `store PORT DIRECTORY` embeds a node.
 * It reads lines of an operation and a size, and responds to each with a count.
 */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <raft.h>

enum { TIMEOUT_MS = 60000, LOCK_TTL_MS = 60000, PER_TXN = 1000 };

static raft_client *client;
static char value[100];

static void check(raft_status status)
{
    if (status == RAFT_OK)
        return;
    fprintf(stderr, "%s\n", raft_last_error_message());
    exit(EXIT_FAILURE);
}

static const char *key(size_t number)
{
    static char text[32];
    snprintf(text, sizeof text, "k/%08zu", number);
    return text;
}

/* Each step gets the count so far and the size, and returns by how much the count grows. */

static size_t set(size_t done, size_t size)
{
    (void)size;
    check(raft_client_set(client, key(done), value, sizeof value, TIMEOUT_MS, NULL));
    return 1;
}

static size_t get(size_t done, size_t size)
{
    (void)size;
    raft_value *found;
    check(raft_client_get(client, key(done), RAFT_CONSISTENCY_DEFAULT, TIMEOUT_MS, &found));
    raft_value_free(found);
    return 1;
}

static size_t txn(size_t done, size_t size)
{
    raft_txn *sets;
    check(raft_txn_new(&sets));
    size_t count = size - done < PER_TXN ? size - done : PER_TXN;
    for (size_t n = done; n < done + count; n++)
        check(raft_txn_set(sets, key(n), RAFT_KIND_BYTES, value, sizeof value, 0));
    raft_result *result;
    check(raft_client_commit(client, sets, TIMEOUT_MS, &result));
    raft_result_free(result);
    raft_txn_free(sets);
    return count;
}

static size_t count_and_free(raft_result *result)
{
    size_t count = result->count;
    raft_result_free(result);
    return count;
}

static size_t list(size_t done, size_t size)
{
    (void)size;
    raft_range range = {.size = sizeof range, .prefix = "k/", .after = done ? key(done - 1) : NULL};
    raft_result *result;
    check(raft_client_list(client, &range, RAFT_CONSISTENCY_DEFAULT, TIMEOUT_MS, &result));
    return count_and_free(result);
}

static size_t watch(size_t done, size_t size)
{
    raft_range range = {.size = sizeof range, .prefix = "k/"};
    raft_watch *changes;
    check(raft_client_watch_range(client, &range, 0, TIMEOUT_MS, &changes));
    while (done < size) {
        raft_result *result;
        check(raft_watch_next_changes(changes, TIMEOUT_MS, &result));
        done += count_and_free(result);
    }
    raft_watch_free(changes);
    return done;
}

static raft_lock *acquire(void)
{
    raft_lock *held;
    check(raft_client_lock(client, "lock", LOCK_TTL_MS, TIMEOUT_MS, &held));
    return held;
}

static void release(raft_lock *held)
{
    check(raft_lock_release(held, TIMEOUT_MS));
    raft_lock_free(held);
}

static size_t lock(size_t done, size_t size)
{
    (void)done;
    (void)size;
    release(acquire());
    return 1;
}

static void *take_turn(void *unused)
{
    release(acquire());
    return unused;
}

/* Holds the lock until that many threads wait for it. Each then takes it once. */
static size_t waiters(size_t done, size_t size)
{
    pthread_t threads[size];
    raft_lock *first = acquire();
    for (size_t n = 0; n < size; n++) {
        if (pthread_create(&threads[n], NULL, take_turn, NULL) != 0) {
            fprintf(stderr, "cannot start %zu threads\n", size);
            exit(EXIT_FAILURE);
        }
    }
    sleep(1);
    release(first);
    while (done < size)
        pthread_join(threads[done++], NULL);
    return done;
}

/* An earlier libraft lacks these functions, and must still run the other rows. */
#pragma weak raft_client_job_put
#pragma weak raft_client_job_claim
#pragma weak raft_client_job_result
#pragma weak raft_job_ack
#pragma weak raft_job_free

static size_t run_job(bool has_result)
{
    char json[sizeof value + 3];
    snprintf(json, sizeof json, "\"%.*s\"", (int)sizeof value, value);
    char *id;
    check(raft_client_job_put(client, "jobs", json, NULL, TIMEOUT_MS, &id));
    raft_job *claimed;
    check(raft_client_job_claim(client, "jobs", NULL, TIMEOUT_MS, &claimed));
    check(raft_job_ack(claimed, NULL, has_result ? json : NULL, 0, 0));
    raft_job_free(claimed);
    if (has_result) {
        raft_value *result;
        check(raft_client_job_result(client, "jobs", id, TIMEOUT_MS, &result));
        raft_value_free(result);
    }
    raft_string_free(id);
    return 1;
}

static size_t job(size_t done, size_t size)
{
    (void)done;
    (void)size;
    return run_job(false);
}

static size_t job_with_result(size_t done, size_t size)
{
    (void)done;
    (void)size;
    return run_job(true);
}

static const struct {
    const char *name;
    size_t (*step)(size_t done, size_t size);
} OPERATIONS[] = {{"set", set}, {"get", get}, {"txn", txn}, {"list", list}, {"watch", watch}, {"lock", lock},
                  {"waiters", waiters},
                  {"job", job}, {"result", job_with_result}};

static void connect_to(const char *address)
{
    raft_client_config *config;
    check(raft_client_config_new(&config));
    check(raft_client_config_set_endpoints(config, address));
    check(raft_client_open(config, &client));
    raft_client_config_free(config);
}

static void embed(const char *port, const char *directory)
{
    char peers[32];
    snprintf(peers, sizeof peers, "solo=127.0.0.1:%s", port);
    raft_node_config *config;
    check(raft_node_config_new("solo", (uint16_t)atoi(port), &config));
    check(raft_node_config_set_peers(config, peers));
    check(raft_node_config_set_data_dir(config, directory));
    raft_node *node;
    check(raft_node_open(config, &node));
    check(raft_node_start(node));
    check(raft_node_client(node, &client));
    raft_node_config_free(config);
}

int main(int argc, char **argv)
{
    if (argc == 3)
        embed(argv[1], argv[2]);
    else
        connect_to(argv[1]);
    memset(value, 'v', sizeof value);
    check(raft_client_set_text(client, "connect", "", TIMEOUT_MS, NULL));

    char name[16];
    size_t size;
    while (scanf("%15s %zu", name, &size) == 2) {
        size_t done = 0;
        for (size_t n = 0; n < sizeof OPERATIONS / sizeof *OPERATIONS; n++)
            while (strcmp(name, OPERATIONS[n].name) == 0 && done < size)
                done += OPERATIONS[n].step(done, size);
        printf("%zu\n", done);
        fflush(stdout);
    }
    return EXIT_SUCCESS;
}
