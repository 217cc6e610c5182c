/*
 * Every use of a state machine of one's own through raft.h. Its arguments are a free port and a directory.
 * With a third one, it starts fewer nodes: under valgrind, each start takes seconds.
 */
#define _POSIX_C_SOURCE 200809L

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <raft.h>

#include "check.h"

enum { TIMEOUT_MS = 60000 };

/* A number that grows. The other members count what the library does. */
typedef struct {
    long value;
    int version;
    int restarted;
    int destroyed;
    int begun; /* Callbacks that sleep. */
    raft_node *node;
    raft_status from_inside;
} counter;

static unsigned short port;
static const char *directory;

static void apply(void *user_data, const raft_command *commands, size_t count)
{
    counter *it = (counter *)user_data;
    size_t n;
    for (n = 0; n < count; n++) {
        const char *text = (const char *)commands[n].data;
        char answer[40];
        CHECK(strlen(text) == commands[n].size && (size_t)text % 16 == 0);
        CHECK(n == 0 || commands[n].index > commands[n - 1].index);
        if (strcmp(text, "break") == 0) {
            CHECK(raft_reply_fail(commands[n].reply, "it was told to break") == RAFT_OK);
            CHECK(raft_reply_fail(commands[n].reply, "a later reason") == RAFT_OK);
        } else if (strcmp(text, "wrong") == 0) {
            CHECK(raft_reply_write(commands[n].reply, NULL, 1) == RAFT_NULL_ARGUMENT);
        } else if (strcmp(text, "inside") == 0) {
            raft_value *none;
            it->from_inside = THROUGH(it->node, raft_client_propose, "1", 1, 0, &none);
            CHECK(!none && raft_node_stop(it->node, 0) == RAFT_CONFLICT);
        } else if (strcmp(text, "sleep") == 0) {
            struct timespec moment = {1, 500000000};
            __atomic_add_fetch(&it->begun, 1, __ATOMIC_SEQ_CST);
            nanosleep(&moment, NULL);
            it->value++;
        } else if (strcmp(text, "free") == 0) {
            raft_node_free(it->node);
        } else if (*text) {
            it->value += atol(text);
            snprintf(answer, sizeof answer, "%ld", it->value);
            CHECK(raft_reply_write(commands[n].reply, "now ", 4) == RAFT_OK);
            CHECK(raft_reply_write(commands[n].reply, answer, strlen(answer)) == RAFT_OK);
        }
    }
}

static void query(void *user_data, const void *question, size_t size, raft_reply *reply)
{
    CHECK(strlen((const char *)question) == size);
    if (strcmp((const char *)question, "who?") == 0) {
        CHECK(raft_reply_fail(reply, "there is nobody") == RAFT_OK);
        return;
    }
    CHECK(raft_reply_set_digest(NULL, 1) == RAFT_NULL_ARGUMENT && raft_reply_set_digest(reply, 1) == RAFT_OK);
    CHECK(raft_reply_write(reply, question, size) == RAFT_OK);
    CHECK(raft_reply_write(reply, &((counter *)user_data)->value, sizeof(long)) == RAFT_OK);
}

static void snapshot(void *user_data, raft_reply *reply)
{
    if (((counter *)user_data)->value < 0)
        raft_reply_fail(reply, "it is negative");
    else
        raft_reply_write(reply, &((counter *)user_data)->value, sizeof(long));
}

static void restore(void *user_data, const void *state, size_t size, raft_reply *reply)
{
    if (size != sizeof(long))
        raft_reply_fail(reply, "this is no counter");
    else
        memcpy(&((counter *)user_data)->value, state, size);
}

static void run_version(void *user_data, uint32_t version, raft_reply *reply)
{
    (void)reply;
    ((counter *)user_data)->restarted += version == 1;
    __atomic_store_n(&((counter *)user_data)->version, (int)version, __ATOMIC_SEQ_CST);
}

static void destroy(void *user_data)
{
    __atomic_add_fetch(&((counter *)user_data)->destroyed, 1, __ATOMIC_SEQ_CST);
}

static raft_state_machine describe(counter *it)
{
    raft_state_machine machine;
    memset(it, 0, sizeof *it);
    machine.size = sizeof machine;
    machine.name = "counter";
    machine.version = 1;
    machine.user_data = it;
    machine.apply = apply;
    machine.query = query;
    machine.snapshot = snapshot;
    machine.restore = restore;
    machine.run_version = run_version;
    machine.destroy = destroy;
    return machine;
}

static raft_node_config *configure(const char *data)
{
    char text[500];
    raft_node_config *config;
    CHECK(raft_node_config_new("n", port, &config) == RAFT_OK);
    snprintf(text, sizeof text, "n=127.0.0.1:%d", port);
    CHECK(raft_node_config_set_peers(config, text) == RAFT_OK);
    snprintf(text, sizeof text, "%s/%s", directory, data ? data : "unused");
    CHECK(raft_node_config_set_data_dir(config, text) == RAFT_OK);
    CHECK(raft_node_config_set_ephemeral(config, data == NULL) == RAFT_OK);
    CHECK(raft_node_config_set_record_mib(config, 1) == RAFT_OK);
    CHECK(raft_node_config_set_request_timeout_ms(config, TIMEOUT_MS) == RAFT_OK);
    return config;
}

static raft_node *open_node(const raft_state_machine *machine, const char *data)
{
    raft_node_config *config = configure(data);
    raft_node *node;
    CHECK(raft_node_config_set_state_machine(config, machine) == RAFT_OK);
    CHECK(raft_node_open(config, &node) == RAFT_OK);
    raft_node_config_free(config);
    return node;
}

static raft_node *start(const raft_state_machine *machine, const char *data)
{
    raft_node *node = open_node(machine, data);
    CHECK(raft_node_start(node) == RAFT_OK);
    return node;
}

static void propose(raft_node *node, const char *command, const char *wanted)
{
    raft_value *answer;
    CHECK(THROUGH(node, raft_client_propose, command, strlen(command), 0, &answer) == RAFT_OK);
    CHECK(strcmp(raft_value_data(answer), wanted) == 0 && raft_value_kind(answer) == RAFT_KIND_BYTES);
    CHECK(raft_value_size(answer) == strlen(wanted) && raft_value_revision(answer) == 0);
    raft_value_free(answer);
}

/* Waits until the callbacks have counted so far. */
static void wait_for(int *count, int wanted)
{
    struct timespec moment = {0, 5000000};
    while (__atomic_load_n(count, __ATOMIC_SEQ_CST) < wanted)
        nanosleep(&moment, NULL);
}

static void check_refused(raft_node_config *config, const raft_state_machine *machine, raft_status wanted,
                          const char *why)
{
    CHECK(raft_node_config_set_state_machine(config, machine) == wanted);
    CHECK(strstr(raft_last_error_message(), why));
}

static void what_is_refused(void)
{
    counter it;
    raft_state_machine good = describe(&it), bad;
    raft_node_config *config = configure(NULL);
    struct {
        raft_state_machine machine;
        void *later;
    } newer = {good, NULL};

    check_refused(config, NULL, RAFT_NULL_ARGUMENT, "the state machine is NULL");
    check_refused(NULL, &good, RAFT_NULL_ARGUMENT, "the configuration is NULL");
    bad = good, bad.size = 0;
    check_refused(config, &bad, RAFT_BAD_REQUEST, "is 0, which no version");
    bad = good, bad.size = offsetof(raft_state_machine, restore);
    check_refused(config, &bad, RAFT_BAD_REQUEST, "set it to sizeof(raft_state_machine)");
    bad = good, bad.size = (size_t)-1;
    check_refused(config, &bad, RAFT_BAD_REQUEST, "is 18446744073709551615");
    newer.machine.size = sizeof newer, newer.later = &it;
    check_refused(config, &newer.machine, RAFT_BAD_REQUEST, "install a later one");
    bad = good, bad.name = NULL;
    check_refused(config, &bad, RAFT_NULL_ARGUMENT, "the state machine's name is NULL");
    bad = good, bad.name = "\xff";
    check_refused(config, &bad, RAFT_INVALID_UTF8, "the state machine's name is not UTF-8");
    bad = good, bad.apply = NULL;
    check_refused(config, &bad, RAFT_NULL_ARGUMENT, "callback `apply` is NULL");
    bad = good, bad.query = NULL;
    check_refused(config, &bad, RAFT_NULL_ARGUMENT, "callback `query` is NULL");
    bad = good, bad.snapshot = NULL;
    check_refused(config, &bad, RAFT_NULL_ARGUMENT, "callback `snapshot` is NULL");
    bad = good, bad.restore = NULL;
    check_refused(config, &bad, RAFT_NULL_ARGUMENT, "callback `restore` is NULL");
    CHECK(it.destroyed == 0);
    newer.later = NULL;
    CHECK(raft_node_config_set_state_machine(config, &newer.machine) == RAFT_OK);
    raft_node_config_free(config);
    CHECK(it.destroyed == 1);
}

static void a_bad_name_or_version(void)
{
    counter it;
    raft_state_machine machine = describe(&it);
    raft_node *node;
    machine.name = "a b";
    node = open_node(&machine, NULL);
    CHECK(raft_node_start(node) == RAFT_CONFIG);
    CHECK(strstr(raft_last_error_message(), "cannot be named \"a b\""));
    raft_node_free(node);
    CHECK(it.destroyed == 1);
    machine = describe(&it), machine.version = 0;
    node = open_node(&machine, NULL);
    CHECK(raft_node_start(node) == RAFT_CONFIG && strstr(raft_last_error_message(), "versions begin with 1"));
    raft_node_free(node);
    CHECK(it.destroyed == 1);
}

static void destroyed_once(void)
{
    counter first, second;
    raft_state_machine one = describe(&first), two = describe(&second);
    raft_node_config *config = configure(NULL);
    raft_node *node, *another;
    CHECK(raft_node_config_set_state_machine(config, &one) == RAFT_OK);
    CHECK(raft_node_config_set_state_machine(config, &two) == RAFT_OK);
    CHECK(first.destroyed == 1 && second.destroyed == 0);
    CHECK(raft_node_open(config, &node) == RAFT_OK);
    CHECK(raft_node_open(config, &another) == RAFT_CONFIG && !another);
    CHECK(strstr(raft_last_error_message(), "set another one for the next node"));
    raft_node_config_free(config);
    CHECK(second.destroyed == 0);
    raft_node_free(node); /* It was never started. */
    CHECK(first.destroyed == 1 && second.destroyed == 1);
}

static void an_older_header(void)
{
    counter it;
    raft_state_machine machine = describe(&it);
    raft_node *node;
    machine.size = offsetof(raft_state_machine, run_version);
    node = start(&machine, NULL);
    propose(node, "3", "now 3");
    raft_node_free(node);
    CHECK(it.destroyed == 0);
}

static raft_client *open_client(unsigned short to)
{
    raft_client_config *config;
    raft_client *client;
    char endpoint[40];
    snprintf(endpoint, sizeof endpoint, "127.0.0.1:%d", to);
    CHECK(raft_client_config_new(&config) == RAFT_OK);
    CHECK(raft_client_config_set_endpoints(config, endpoint) == RAFT_OK);
    CHECK(raft_client_open(config, &client) == RAFT_OK);
    raft_client_config_free(config);
    return client;
}

static void calls(void)
{
    counter it;
    raft_state_machine machine = describe(&it);
    raft_node *node = start(&machine, "calls");
    raft_client *client;
    raft_value *answer;
    long value;

    it.node = node;
    propose(node, "5", "now 5");
    propose(node, "", "");
    propose(node, "inside", "");
    CHECK(it.from_inside == RAFT_CONFLICT);
    CHECK(THROUGH(node, raft_client_query, "?", 1, RAFT_CONSISTENCY_DEFAULT, 0, &answer) == RAFT_OK);
    memcpy(&value, raft_value_data(answer) + 1, sizeof value);
    CHECK(raft_value_size(answer) == 1 + sizeof value && *raft_value_data(answer) == '?' && value == 5);
    raft_value_free(answer);
    CHECK(THROUGH(node, raft_client_query, "who?", 4, RAFT_CONSISTENCY_DEFAULT, 0, &answer) == RAFT_BAD_REQUEST);
    CHECK(!answer && strstr(raft_last_error_message(), "there is nobody"));
    CHECK(THROUGH(node, raft_client_set_text, "k", "v", 0, NULL) == RAFT_OK);

    client = open_client(port);
    CHECK(raft_client_propose(client, "2", 1, TIMEOUT_MS, &answer) == RAFT_OK);
    CHECK(strcmp(raft_value_data(answer), "now 7") == 0);
    raft_value_free(answer);
    CHECK(raft_client_query(client, NULL, 0, RAFT_CONSISTENCY_STALE, TIMEOUT_MS, &answer) == RAFT_OK);
    CHECK(raft_value_size(answer) == sizeof value);
    raft_value_free(answer);
    raft_client_free(client);

    /* The same handle, started again: it applies its log to the first state, with and without a snapshot. */
    CHECK(raft_node_stop(node, 0) == RAFT_OK && raft_node_start(node) == RAFT_OK);
    propose(node, "1", "now 8");
    CHECK(THROUGH(node, raft_client_snapshot, 0, NULL, NULL, NULL) == RAFT_OK);
    CHECK(raft_node_stop(node, 0) == RAFT_OK && raft_node_start(node) == RAFT_OK);
    propose(node, "1", "now 9");
    CHECK(it.destroyed == 0);
    raft_node_free(node);
    CHECK(it.destroyed == 1);
}

/* Two shared objects beside the default one. Each has a state of its own. */
static void several_objects(void)
{
    counter first, hits, misses;
    raft_state_machine default_object = describe(&first), one = describe(&hits), two = describe(&misses);
    raft_node_config *config = configure("several");
    raft_node *node, *another;
    raft_client *client;
    raft_value *answer;
    long value;

    one.name = "hits";
    two.name = "misses";
    CHECK(raft_node_config_add_state_machine(config, NULL) == RAFT_NULL_ARGUMENT);
    CHECK(raft_node_config_add_state_machine(NULL, &one) == RAFT_NULL_ARGUMENT);
    CHECK(raft_node_config_add_state_machine(config, &one) == RAFT_OK);
    CHECK(raft_node_config_set_state_machine(config, &default_object) == RAFT_OK);
    CHECK(raft_node_config_add_state_machine(config, &two) == RAFT_OK);
    CHECK(raft_node_open(config, &node) == RAFT_OK && raft_node_open(config, &another) == RAFT_CONFIG);
    raft_node_config_free(config);
    CHECK(raft_node_start(node) == RAFT_OK);
    propose(node, "1", "now 1");
    CHECK(THROUGH(node, raft_client_propose_on, "hits", "20", 2, 0, &answer) == RAFT_OK);
    CHECK(strcmp(raft_value_data(answer), "now 20") == 0);
    raft_value_free(answer);
    misses.node = node;
    CHECK(THROUGH(node, raft_client_propose_on, "misses", "inside", 6, 0, &answer) == RAFT_OK);
    CHECK(misses.from_inside == RAFT_CONFLICT);
    raft_value_free(answer);
    CHECK(THROUGH(node, raft_client_propose_on, "others", "1", 1, 0, &answer) == RAFT_OTHER_STATE_MACHINE && !answer);
    CHECK(strstr(raft_last_error_message(), "counter, hits, misses: this node has no object \"others\""));

    CHECK(THROUGH(node, raft_client_snapshot, 0, NULL, NULL, NULL) == RAFT_OK);
    CHECK(raft_node_stop(node, 0) == RAFT_OK && raft_node_start(node) == RAFT_OK);
    CHECK(THROUGH(node, raft_client_query_on, NULL, NULL, 0, RAFT_CONSISTENCY_DEFAULT, 0, &answer) == RAFT_OK);
    memcpy(&value, raft_value_data(answer), sizeof value);
    CHECK(value == 1);
    raft_value_free(answer);
    client = open_client(port);
    uint64_t before, revision;
    CHECK(raft_client_changes(client, "hits", UINT64_MAX, 60000, TIMEOUT_MS, &before) == RAFT_OK);
    CHECK(raft_client_changes(client, "hits", before, 10, TIMEOUT_MS, &revision) == RAFT_OK && revision == before);
    CHECK(raft_client_propose_on(client, "hits", "3", 1, TIMEOUT_MS, &answer) == RAFT_OK);
    raft_value_free(answer);
    CHECK(THROUGH(node, raft_client_changes, "hits", before, 60000, 0, &revision) == RAFT_OK && revision > before);
    CHECK(THROUGH(node, raft_client_changes, NULL, before, 0, 0, &revision) == RAFT_OK && revision == before);
    CHECK(raft_client_changes(client, "hits", before, 60001, 0, &revision) == RAFT_BAD_REQUEST && revision == 0);
    CHECK(raft_client_changes(client, "others", 0, 0, TIMEOUT_MS, &revision) == RAFT_OTHER_STATE_MACHINE);
    CHECK(raft_client_query_on(client, "hits", NULL, 0, RAFT_CONSISTENCY_DEFAULT, TIMEOUT_MS, &answer)
          == RAFT_OK);
    memcpy(&value, raft_value_data(answer), sizeof value);
    CHECK(value == 23);
    raft_value_free(answer);
    CHECK(raft_client_propose_on(client, "a b", "3", 1, TIMEOUT_MS, &answer) == RAFT_BAD_REQUEST);
    raft_client_free(client);
    raft_node_free(node);
    CHECK(first.destroyed == 1 && hits.destroyed == 1 && misses.destroyed == 1);
}

/* A node that could not start can be started again. */
static void a_second_try(void)
{
    counter first, second;
    raft_state_machine one = describe(&first), two = describe(&second);
    raft_node *node = start(&one, NULL), *another = open_node(&two, NULL);
    CHECK(raft_node_start(another) == RAFT_LISTEN);
    raft_node_free(node);
    CHECK(raft_node_start(another) == RAFT_OK);
    propose(another, "4", "now 4");
    raft_node_free(another);
    CHECK(first.destroyed == 1 && second.destroyed == 1);
}

static void a_later_version(void)
{
    counter it;
    raft_state_machine machine = describe(&it);
    raft_node *node;
    machine.version = 2;
    node = start(&machine, "version");
    wait_for(&it.version, 2);
    propose(node, "3", "now 3");
    CHECK(raft_node_stop(node, 0) == RAFT_OK && raft_node_start(node) == RAFT_OK);
    propose(node, "1", "now 4");
    CHECK(it.version == 2 && it.restarted == 1);
    raft_node_free(node);
}

static void the_store(void)
{
    raft_node_config *config = configure(NULL);
    raft_node *node;
    raft_value *answer;
    CHECK(raft_node_open(config, &node) == RAFT_OK && raft_node_start(node) == RAFT_OK);
    raft_node_config_free(config);
    CHECK(THROUGH(node, raft_client_propose, "1", 1, 0, &answer) == RAFT_OTHER_STATE_MACHINE && !answer);
    CHECK(strstr(raft_last_error_message(), "use set, get and delete"));
    raft_node_free(node);
}

static void an_error(const char *command, const char *why)
{
    counter it;
    raft_state_machine machine = describe(&it);
    raft_node *node = start(&machine, NULL);
    raft_value *answer;
    char *json;
    propose(node, "1", "now 1");
    CHECK(THROUGH(node, raft_client_propose, command, strlen(command), 0, &answer) != RAFT_OK && !answer);
    CHECK(THROUGH(node, raft_client_status, 0, &json) == RAFT_OK && strstr(json, why));
    raft_string_free(json);
    CHECK(THROUGH(node, raft_client_propose, "1", 1, 0, &answer) == RAFT_FAILED);
    CHECK(strstr(raft_last_error_message(), why));
    CHECK(raft_node_start(node) == RAFT_OK);
    propose(node, "2", "now 2");
    raft_node_free(node);
    CHECK(it.destroyed == 1);
}

static void ignore(raft_status status, raft_value *answer, void *user_data)
{
    (void)status, (void)user_data;
    raft_value_free(answer);
}

/* Stopping, starting and freeing a node while a callback takes long. */
static void a_long_callback(void)
{
    counter it;
    raft_state_machine machine = describe(&it);
    raft_node *node = start(&machine, NULL);
    raft_client *client;
    long value;
    CHECK(raft_node_client(node, &client) == RAFT_OK);
    propose(node, "5", "now 5");
    CHECK(raft_client_propose_async(client, "sleep", 5, 0, ignore, NULL) == RAFT_OK);
    wait_for(&it.begun, 1);
    CHECK(raft_node_stop(node, 100) == RAFT_TIMEOUT);
    CHECK(raft_node_start(node) == RAFT_OK);
    propose(node, "1", "now 1");
    CHECK(raft_client_propose_async(client, "sleep", 5, 0, ignore, NULL) == RAFT_OK);
    wait_for(&it.begun, 2);
    CHECK(raft_node_stop(node, 100) == RAFT_TIMEOUT);
    raft_node_free(node);
    value = it.value;
    CHECK(value == 2 && it.destroyed == 1);
    raft_client_free(client);

    /* It must not free its own node. If it does, nothing hangs, and `destroy` comes after it. */
    machine = describe(&it);
    it.node = node = start(&machine, NULL);
    CHECK(raft_node_client(node, &client) == RAFT_OK);
    CHECK(raft_client_propose_async(client, "free", 4, 0, ignore, NULL) == RAFT_OK);
    wait_for(&it.destroyed, 1);
    raft_client_free(client);
}

/* What the completion callbacks have seen. */
static int answered, failed, has_ended;

static void done(raft_status status, raft_value *answer, void *user_data)
{
    CHECK(user_data == &answered && (status == RAFT_OK) == (answer != NULL));
    CHECK(answer || *raft_last_error_message());
    __atomic_add_fetch(status == RAFT_OK ? &answered : &failed, 1, __ATOMIC_SEQ_CST);
    raft_value_free(answer);
}

static void free_it(raft_status status, raft_value *answer, void *user_data)
{
    CHECK(status == RAFT_OK);
    raft_value_free(answer);
    raft_node_free((raft_node *)user_data);
    __atomic_store_n(&has_ended, 1, __ATOMIC_SEQ_CST);
}

static void completions(void)
{
    enum { CALLS = 100 };
    counter it;
    raft_state_machine machine = describe(&it);
    raft_node *node = open_node(&machine, NULL);
    raft_client *client;
    int n;
    CHECK(raft_node_client(node, &client) == RAFT_OK);
    CHECK(raft_client_propose_async(client, "1", 1, 0, done, &answered) == RAFT_SHUTTING_DOWN);
    CHECK(raft_node_start(node) == RAFT_OK);
    CHECK(raft_client_propose_async(client, "1", 1, 0, NULL, NULL) == RAFT_NULL_ARGUMENT);
    CHECK(raft_client_query_async(client, "1", 1, 99, 0, done, &answered) == RAFT_BAD_REQUEST);
    propose(node, "0", "now 0");
    for (n = 0; n < CALLS; n++) {
        CHECK(raft_client_propose_async(client, "1", 1, 0, done, &answered) == RAFT_OK);
        CHECK(raft_client_query_async(client, "", 0, RAFT_CONSISTENCY_DEFAULT, 0, done, &answered) == RAFT_OK);
    }
    wait_for(&answered, 10);
    raft_node_free(node);
    raft_client_free(client);
    CHECK(answered + failed == 2 * CALLS && it.destroyed == 1);

    machine = describe(&it);
    node = start(&machine, NULL);
    CHECK(raft_node_client(node, &client) == RAFT_OK);
    CHECK(raft_client_propose_async(client, "1", 1, 0, free_it, node) == RAFT_OK);
    wait_for(&has_ended, 1);
    CHECK(it.destroyed == 1 && it.value == 1);
    raft_client_free(client);
}

static void free_client(raft_status status, raft_value *answer, void *user_data)
{
    CHECK(status == RAFT_OK);
    raft_value_free(answer);
    raft_client_free((raft_client *)user_data);
    __atomic_store_n(&has_ended, 2, __ATOMIC_SEQ_CST);
}

static void interrupted(raft_status status, raft_value *answer, void *user_data)
{
    CHECK(!answer && (status == RAFT_INTERRUPTED || status == RAFT_SHUTTING_DOWN));
    __atomic_add_fetch((int *)user_data, 1, __ATOMIC_SEQ_CST);
}

/* The same from a client. */
static void completions_of_a_client(void)
{
    enum { CALLS = 100 };
    counter it;
    raft_state_machine machine = describe(&it);
    raft_node *node = start(&machine, NULL);
    raft_client *client = open_client(port);
    int n, ended = 0;
    answered = failed = 0;
    propose(node, "0", "now 0");
    CHECK(raft_client_propose_async(client, "1", 1, 0, NULL, NULL) == RAFT_NULL_ARGUMENT);
    CHECK(raft_client_query_async(client, "1", 1, 99, 0, done, &answered) == RAFT_BAD_REQUEST);
    for (n = 0; n < CALLS; n++) {
        CHECK(raft_client_propose_async(client, "1", 1, TIMEOUT_MS, done, &answered) == RAFT_OK);
        CHECK(raft_client_query_async(client, "", 0, RAFT_CONSISTENCY_DEFAULT, TIMEOUT_MS, done, &answered)
              == RAFT_OK);
    }
    wait_for(&answered, 2 * CALLS);
    propose(node, "0", "now 100");
    CHECK(raft_client_propose_async(client, "1", 1, TIMEOUT_MS, free_client, client) == RAFT_OK);
    wait_for(&has_ended, 2);
    raft_node_free(node);

    /* Nobody answers at the port any more, and freeing the client does not wait for the time limit. */
    client = open_client(port);
    for (n = 0; n < CALLS; n++)
        CHECK(raft_client_propose_async(client, "1", 1, 3600000, interrupted, &ended) == RAFT_OK);
    raft_client_free(client);
    CHECK(ended == CALLS);
}

static void a_failed_snapshot(void)
{
    counter it;
    raft_state_machine machine = describe(&it);
    raft_node *node = start(&machine, NULL);
    propose(node, "-1", "now -1");
    CHECK(THROUGH(node, raft_client_snapshot, 0, NULL, NULL, NULL) == RAFT_CONFLICT);
    CHECK(strstr(raft_last_error_message(), "it is negative"));
    propose(node, "2", "now 1");
    CHECK(THROUGH(node, raft_client_snapshot, 0, NULL, NULL, NULL) == RAFT_OK);
    raft_node_free(node);
}

int main(int argc, char **argv)
{
    CHECK(argc == 3 || argc == 4);
    port = (unsigned short)atoi(argv[1]);
    directory = argv[2];
    what_is_refused();
    a_bad_name_or_version();
    destroyed_once();
    calls();
    several_objects();
    an_error("break", "it was told to break");
    a_failed_snapshot();
    completions();
    completions_of_a_client();
    if (argc == 3) {
        an_older_header();
        a_second_try();
        a_later_version();
        the_store();
        an_error("wrong", "the result's data is NULL");
        a_long_callback(); /* The last one: its last node may still have the port. */
    }
    puts("every use");
    return 0;
}
