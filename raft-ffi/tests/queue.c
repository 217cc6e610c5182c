/* Every use of a raft_queue. Its arguments are two free ports. */
#define _POSIX_C_SOURCE 200809L

#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/wait.h>
#include <unistd.h>

#include <raft.h>

#include "check.h"

#define RANGE(...) (&(raft_range){.size = sizeof(raft_range), __VA_ARGS__})

enum { PATIENCE_MS = 120000, MANY = 300 };

/* Their addresses are the user data of calls. */
static char tags[MANY];

/* Returns a node that is not started. `others` continues its list of peers. */
static raft_node *node_at(int port, const char *others, const raft_state_machine *machine)
{
    char peers[80];
    raft_node_config *config;
    raft_node *node;
    snprintf(peers, sizeof peers, "n=127.0.0.1:%d%s", port, others);
    CHECK(!raft_node_config_new("n", (uint16_t)port, &config) && !raft_node_config_set_peers(config, peers));
    CHECK(!raft_node_config_set_ephemeral(config, true) && !raft_node_config_set_record_mib(config, 0));
    CHECK(!raft_node_config_set_request_timeout_ms(config, PATIENCE_MS));
    CHECK(!machine || !raft_node_config_set_state_machine(config, machine));
    CHECK(!raft_node_open(config, &node));
    raft_node_config_free(config);
    return node;
}

static raft_client *client_of(int port, uint32_t timeout_ms)
{
    char endpoint[32];
    raft_client_config *config;
    raft_client *client;
    snprintf(endpoint, sizeof endpoint, "127.0.0.1:%d", port);
    CHECK(!raft_client_config_new(&config) && !raft_client_config_set_endpoints(config, endpoint));
    CHECK(!raft_client_config_set_timeout_ms(config, timeout_ms) && !raft_client_open(config, &client));
    raft_client_config_free(config);
    return client;
}

static bool is_readable(const raft_queue *queue, int within_ms)
{
    struct pollfd ready = {raft_queue_fd(queue), POLLIN, 0};
    return poll(&ready, 1, within_ms) == 1;
}

static raft_event next(const raft_queue *queue)
{
    raft_event event = {.size = sizeof event};
    while (!raft_queue_next(queue, &event))
        CHECK(is_readable(queue, PATIENCE_MS));
    return event;
}

/* Takes an event that has this status, and `text` in its value or its message. Frees its value. */
static raft_event expect_at(int line, const raft_queue *queue, raft_status status, const char *text)
{
    raft_event event = next(queue);
    const char *said = event.status ? raft_last_error_message() : raft_value_json(event.value);
    if (event.status != status || (text ? !said || !strstr(said, text) : event.value != NULL)) {
        fprintf(stderr, "line %d: %s: %s\n", line, raft_status_name(event.status), said ? said : "no value");
        exit(1);
    }
    raft_value_free(event.value);
    return event;
}
#define EXPECT(queue, status, text) expect_at(__LINE__, queue, status, text)

/* Takes an event of a watch, with a change of this key. With NULL, it has no change. Frees its result. */
static raft_event expect_change(const raft_queue *queue, const char *key)
{
    raft_event event = next(queue);
    CHECK(event.status == RAFT_OK && event.result->count == (key ? 1 : 0));
    CHECK(!key || !strcmp(event.result->entries[0]->key, key));
    raft_result_free(event.result);
    return event;
}

static void calls(raft_queue *queue)
{
    CHECK(!raft_queue_set(queue, "k", RAFT_KIND_TEXT, "caf\xc3\xa9!", 5, &tags[0]));
    CHECK(!raft_queue_get(queue, "k", &tags[1]));
    CHECK(!raft_queue_set(queue, "k", RAFT_KIND_JSON, "[1]", 3, NULL) && !raft_queue_get(queue, "k", NULL));
    CHECK(!raft_queue_set(queue, "k", RAFT_KIND_BYTES, "\xff", 1, NULL) && !raft_queue_get(queue, "k", NULL));
    raft_event set = EXPECT(queue, RAFT_OK, NULL);
    raft_event got = EXPECT(queue, RAFT_OK, "\"caf\xc3\xa9\"");
    CHECK(set.user_data == &tags[0] && got.user_data == &tags[1] && !set.more && !got.more);
    CHECK(set.revision > 0 && got.revision == set.revision);
    EXPECT(queue, RAFT_OK, NULL);
    EXPECT(queue, RAFT_OK, "[1]");
    EXPECT(queue, RAFT_OK, NULL);
    EXPECT(queue, RAFT_OK, "{\"$base64\":\"/w==\"}");

    const char *if_absent = "{\"key\":\"k\",\"value\":1,\"if\":{\"absent\":true}}";
    CHECK(!raft_queue_request(queue, "POST /api/set", if_absent, NULL));
    EXPECT(queue, RAFT_CONDITION_FAILED, "condition");
    CHECK(!strcmp(raft_last_error_entry()->key, "k"));
    CHECK(!raft_queue_request(queue, "POST /api/delete", "{\"key\":\"k\"}", NULL));
    EXPECT(queue, RAFT_OK, "\"deleted\":true");
    CHECK(!raft_queue_get(queue, "k", NULL));
    EXPECT(queue, RAFT_NOT_FOUND, "\"k\" is not set");
    CHECK(!raft_queue_request(queue, "GET /api/status", NULL, NULL));
    EXPECT(queue, RAFT_OK, "\"state\":\"leader\"");
    CHECK(!raft_queue_request(queue, "DELETE /api/leases/12345", NULL, NULL));
    EXPECT(queue, RAFT_LEASE_NOT_FOUND, "12345");
    CHECK(!raft_queue_propose(queue, NULL, "1", 1, NULL));
    EXPECT(queue, RAFT_OTHER_STATE_MACHINE, "key-value store");

    CHECK(raft_queue_set(queue, "k", RAFT_KIND_JSON, "[1", 2, NULL) == RAFT_BAD_REQUEST);
    CHECK(raft_queue_set(queue, "k", RAFT_KIND_TEXT, "\xff", 1, NULL) == RAFT_INVALID_UTF8);
    CHECK(raft_queue_set(queue, "k", RAFT_KIND_NONE, "", 0, NULL) == RAFT_BAD_REQUEST);
    CHECK(raft_queue_request(queue, "/api/txn", "{}", NULL) == RAFT_BAD_REQUEST);
    CHECK(raft_queue_request(queue, "GET /api/status", "{}", NULL) == RAFT_BAD_REQUEST);
    CHECK(raft_queue_watch_range(queue, RANGE(.key = "a", .prefix = "a"), 0, NULL) == RAFT_BAD_REQUEST);
    raft_event none = {.size = sizeof none};
    CHECK(!raft_queue_next(queue, &none) && !is_readable(queue, 20));
}

static void watches(raft_queue *queue, raft_node *node, bool is_of_node)
{
    uint64_t revision;
    CHECK(!raft_queue_watch_range(queue, RANGE(.prefix = "jobs/"), RAFT_SINCE_NOW, &tags[0]));
    CHECK(expect_change(queue, NULL).more);
    CHECK(!raft_queue_leadership(queue, &tags[1]));
    raft_event event = EXPECT(queue, RAFT_OK, "\"leader_id\":\"n\"");
    CHECK(event.more && event.user_data == &tags[1] && event.is_leader == is_of_node);
    CHECK(!raft_queue_cancel(queue, &tags[1]));
    event = EXPECT(queue, RAFT_INTERRUPTED, "stopped");
    CHECK(!event.more && event.user_data == &tags[1]);

    CHECK(!THROUGH(node, raft_client_set_text, "other", "", 0, NULL));
    CHECK(!THROUGH(node, raft_client_set_text, "jobs/1", "", 0, &revision));
    event = expect_change(queue, "jobs/1");
    CHECK(event.more && event.user_data == &tags[0] && event.revision == revision);
    CHECK(!raft_queue_cancel(queue, &tags[0]) && !EXPECT(queue, RAFT_INTERRUPTED, "stopped").more);
}

/* Each answer starts the next call, so a lost edge would stop everything. */
static void edge_triggered(raft_queue *queue)
{
    int epoll = epoll_create1(0);
    struct epoll_event ready = {.events = EPOLLIN | EPOLLET};
    CHECK(!epoll_ctl(epoll, EPOLL_CTL_ADD, raft_queue_fd(queue), &ready));
    int begun = 0;
    int ended = 0;
    char seen[MANY] = {0};
    while (begun < 8)
        CHECK(!raft_queue_get(queue, "none", &tags[begun++]));
    while (ended < MANY) {
        CHECK(epoll_wait(epoll, &ready, 1, PATIENCE_MS) == 1);
        for (raft_event event = {.size = sizeof event}; raft_queue_next(queue, &event); ended++) {
            CHECK(event.status == RAFT_NOT_FOUND && !seen[(char *)event.user_data - tags]++);
            CHECK(begun == MANY || !raft_queue_get(queue, "none", &tags[begun++]));
        }
    }
    CHECK(!is_readable(queue, 0));
    close(epoll);
}

static void sizes(raft_queue *queue)
{
    struct {
        raft_event event;
        uint64_t of_a_later_header;
        uint64_t beyond;
    } later;
    memset(&later, 0xa5, sizeof later);
    CHECK(!raft_queue_get(queue, "none", &tags[0]) && is_readable(queue, PATIENCE_MS));
    later.event.size = 8;
    CHECK(!raft_queue_next(queue, &later.event) && strstr(raft_last_error_message(), "sizeof(raft_event)"));
    later.event.size = sizeof later - sizeof later.beyond;
    CHECK(raft_queue_next(queue, &later.event) && later.event.user_data == &tags[0] && !later.event.value);
    CHECK(later.event.size == sizeof later - sizeof later.beyond);
    CHECK(later.of_a_later_header == 0 && later.beyond == 0xa5a5a5a5a5a5a5a5);
    CHECK(is_readable(queue, 0) && !raft_queue_next(queue, &later.event) && !is_readable(queue, 0));
}

/* The child takes neither the event nor its wake-up. */
static void forked(raft_queue *queue)
{
    CHECK(!raft_queue_get(queue, "none", NULL) && is_readable(queue, PATIENCE_MS));
    pid_t child = fork();
    if (child == 0) {
        char number[16];
        snprintf(number, sizeof number, "%d", raft_queue_fd(queue));
        raft_event event = {.size = sizeof event};
        CHECK(!raft_queue_next(queue, &event) && strstr(raft_last_error_message(), "forked"));
        CHECK(raft_queue_get(queue, "none", NULL) == RAFT_FORKED);
        raft_queue_free(queue);
        /* After exec, valgrind does not take the parent's memory for a leak. */
        execlp("test", "test", number, "=", "-1", (char *)NULL);
        _exit(1);
    }
    int status;
    CHECK(waitpid(child, &status, 0) == child && status == 0 && is_readable(queue, 0));
    EXPECT(queue, RAFT_NOT_FOUND, "none");
}

/* Daemons close their standard files. */
static void descriptors(raft_node *node)
{
    raft_queue *queue;
    close(0);
    CHECK(!THROUGH(node, raft_client_queue, &queue));
    int descriptor = raft_queue_fd(queue);
    CHECK(descriptor > 2 && fcntl(descriptor, F_GETFD) == FD_CLOEXEC);
    raft_queue_free(queue);
    CHECK(fcntl(descriptor, F_GETFD) == -1);
}

static void store(int port)
{
    raft_node *node = node_at(port, "", NULL);
    raft_client *client = client_of(port, PATIENCE_MS);
    raft_queue *queues[2];
    CHECK(!THROUGH(node, raft_client_queue, &queues[0]) && !raft_client_queue(client, &queues[1]));
    raft_client_free(client);
    CHECK(raft_queue_get(queues[0], "k", NULL) == RAFT_SHUTTING_DOWN && !raft_node_start(node));
    for (int n = 0; n < 2; n++) {
        calls(queues[n]);
        watches(queues[n], node, n == 0);
        edge_triggered(queues[n]);
        sizes(queues[n]);
        forked(queues[n]);
    }
    descriptors(node);

    /* It is freed with an unread value, a watch, and a call under way. */
    CHECK(!raft_queue_get(queues[1], "jobs/1", NULL) && is_readable(queues[1], PATIENCE_MS));
    CHECK(!raft_queue_watch_range(queues[1], RANGE(.prefix = ""), RAFT_SINCE_NOW, NULL));
    CHECK(!raft_queue_set(queues[1], "k", RAFT_KIND_TEXT, "", 0, NULL));
    raft_queue_free(queues[1]);

    CHECK(!raft_queue_watch_range(queues[0], RANGE(.prefix = "jobs/"), RAFT_SINCE_NOW, NULL));
    CHECK(expect_change(queues[0], NULL).more);
    CHECK(!raft_node_stop(node, PATIENCE_MS) && !EXPECT(queues[0], RAFT_SHUTTING_DOWN, "shutting down").more);
    CHECK(!raft_node_start(node) && !raft_queue_get(queues[0], "jobs/1", NULL));
    EXPECT(queues[0], RAFT_NOT_FOUND, "jobs/1");
    raft_queue_free(queues[0]);
    raft_node_free(node);
}

/* Begins calls that cannot end, because there is no leader. */
static void begin_many(raft_queue *queue)
{
    for (int n = 0; n < MANY - 1; n++)
        CHECK(!raft_queue_set(queue, n % 2 ? "same" : "other", RAFT_KIND_BYTES, "", 0, &tags[n]));
    CHECK(!raft_queue_leadership(queue, &tags[MANY - 1]));
    EXPECT(queue, RAFT_OK, "\"leader_id\":null");
}

/* Each of these calls has one last event, which is a failure. */
static void all_fail(raft_queue *queue)
{
    char seen[MANY] = {0};
    for (int ended = 0; ended < MANY;) {
        raft_event event = next(queue);
        CHECK(event.more || (event.status != RAFT_OK && !seen[(char *)event.user_data - tags]++));
        ended += !event.more;
        raft_value_free(event.value);
    }
    CHECK(raft_queue_get(queue, "k", NULL) == RAFT_SHUTTING_DOWN);
    raft_queue_free(queue);
}

static void ends_without_a_leader(int port, int unused_port)
{
    char others[32];
    snprintf(others, sizeof others, ",absent=127.0.0.1:%d", unused_port);
    raft_node *node = node_at(port, others, NULL);
    raft_client *client = client_of(port, PATIENCE_MS);
    raft_queue *queue;
    CHECK(!raft_node_start(node) && !THROUGH(node, raft_client_queue, &queue));
    begin_many(queue);
    raft_queue_free(queue);

    CHECK(!raft_client_queue(client, &queue));
    begin_many(queue);
    CHECK(!raft_client_stop(client));
    all_fail(queue);
    CHECK(raft_client_queue(client, &queue) == RAFT_SHUTTING_DOWN && !queue);
    raft_client_free(client);

    CHECK(!THROUGH(node, raft_client_queue, &queue));
    begin_many(queue);
    raft_node_free(node);
    all_fail(queue);

    /* The time limit includes the wait for earlier calls on the key: otherwise these would take minutes. */
    client = client_of(port, 300);
    CHECK(!raft_client_queue(client, &queue));
    for (int n = 0; n < MANY; n++)
        CHECK(!raft_queue_set(queue, "k", RAFT_KIND_BYTES, "", 0, NULL));
    int not_begun = 0;
    for (int n = 0; n < MANY; n++) {
        raft_status status = next(queue).status;
        CHECK(status == RAFT_TIMEOUT || status == RAFT_UNREACHABLE);
        not_begun += strstr(raft_last_error_message(), "not begun in time") != NULL;
    }
    CHECK(not_begun > 0);
    raft_client_free(client);
    raft_queue_free(queue);
}

/* Answers with the command. For "ask", it also uses the queue that `user_data` points at. */
static void echo(void *user_data, const raft_command *commands, size_t count)
{
    for (size_t n = 0; n < count; n++) {
        if (strcmp(commands[n].data, "ask") == 0)
            CHECK(!raft_queue_query(*(raft_queue **)user_data, NULL, "inside", 6, NULL));
        raft_reply_write(commands[n].reply, commands[n].data, commands[n].size);
    }
}

static void repeat(void *user_data, const void *data, size_t size, raft_reply *reply)
{
    (void)user_data;
    raft_reply_write(reply, data, size);
}

static void nothing(void *user_data, raft_reply *reply)
{
    (void)user_data, (void)reply;
}

static void state_machine(int port)
{
    raft_queue *queues[2];
    raft_state_machine machine = {.size = sizeof machine, .name = "echo", .version = 1, .user_data = queues,
                                  .apply = echo, .query = repeat, .snapshot = nothing, .restore = repeat};
    raft_node *node = node_at(port, "", &machine);
    raft_client *client = client_of(port, PATIENCE_MS);
    CHECK(!THROUGH(node, raft_client_queue, &queues[0]) && !raft_client_queue(client, &queues[1]));
    CHECK(!raft_node_start(node));
    for (int n = 0; n < 2; n++) {
        CHECK(!raft_queue_propose(queues[n], NULL, "one", 3, NULL));
        EXPECT(queues[n], RAFT_OK, "\"one\"");
        CHECK(!raft_queue_propose(queues[n], "echo", "two", 3, NULL));
        EXPECT(queues[n], RAFT_OK, "\"two\"");
        CHECK(!raft_queue_query(queues[n], "echo", "three", 5, NULL));
        EXPECT(queues[n], RAFT_OK, "\"three\"");
        CHECK(!raft_queue_propose(queues[n], "bank", "four", 4, NULL));
        EXPECT(queues[n], RAFT_OTHER_STATE_MACHINE, "bank");
    }
    CHECK(!raft_queue_propose(queues[1], NULL, "ask", 3, NULL));
    EXPECT(queues[1], RAFT_OK, "\"ask\"");
    EXPECT(queues[0], RAFT_OK, "\"inside\"");
    raft_node_free(node);
    raft_client_free(client);
    raft_queue_free(queues[0]);
    raft_queue_free(queues[1]);
}

int main(int argc, char **argv)
{
    CHECK(argc == 3);
    store(atoi(argv[1]));
    ends_without_a_leader(atoi(argv[1]), atoi(argv[2]));
    state_machine(atoi(argv[1]));
    puts("every use");
}
