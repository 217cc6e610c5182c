/* Calls the library at unusual moments of a process's life. Arguments: the moment, and two free ports. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <raft.h>

#define CHECK(condition)                                                                             \
    do {                                                                                             \
        if (!(condition)) {                                                                          \
            dprintf(complaints, "line %d: %s: %s\n", __LINE__, #condition, raft_last_error_message()); \
            _exit(1);                                                                                \
        }                                                                                            \
    } while (0)

static int complaints;
static raft_node *node;
static raft_client *client;
static raft_client *local; /* of `node` */
static volatile int lines;
static volatile int is_blocked;

static raft_node *start(const char *port, const char *directory)
{
    char peers[64];
    raft_node_config *config;
    raft_node *started;
    raft_client *writer;
    snprintf(peers, sizeof peers, "n=127.0.0.1:%s", port);
    CHECK(!raft_node_config_new("n", (uint16_t)atoi(port), &config));
    CHECK(!raft_node_config_set_peers(config, peers));
    CHECK(!(directory ? raft_node_config_set_data_dir(config, directory) : raft_node_config_set_ephemeral(config, true)));
    CHECK(!raft_node_open(config, &started));
    CHECK(!raft_node_start(started));
    CHECK(!raft_node_client(started, &writer));
    CHECK(!raft_client_set_text(writer, "k", "v", 0, NULL));
    raft_client_free(writer);
    raft_node_config_free(config);
    return started;
}

static void open_client(const char *port)
{
    char endpoint[64];
    raft_client_config *config;
    snprintf(endpoint, sizeof endpoint, "127.0.0.1:%s", port);
    CHECK(!raft_client_config_new(&config));
    CHECK(!raft_client_config_set_endpoints(config, endpoint));
    CHECK(!raft_client_open(config, &client));
    raft_client_config_free(config);
}

static void use_and_free(void)
{
    CHECK(!raft_client_set_text(local, "k", "late", 0, NULL));
    CHECK(!raft_client_set_text(client, "k", "later", 0, NULL));
    raft_client_free(client);
    raft_client_free(local);
    raft_node_free(node);
}

static void at_the_end_of_a_thread(void *nothing) { (void)nothing, use_and_free(); }

static void *end_with_a_destructor(void *key)
{
    CHECK(!raft_client_set_text(local, "k", "early", 0, NULL)); /* now Rust has values that belong to this thread */
    pthread_setspecific(*(pthread_key_t *)key, key);
    return NULL;
}

static void *wait_for_a_change(void *watch)
{
    raft_result *changes;
    raft_watch_next_changes(watch, 700, &changes);
    return NULL;
}

static void count(raft_log_level level, const char *target, const char *message, void *data)
{
    (void)level, (void)target, (void)message, (void)data;
    CHECK(!raft_client_increment(client, "lines", 1, 0, NULL, NULL));
    CHECK(!raft_client_set_text(local, "k", "from a callback", 0, NULL));
    lines++;
}

static void slow(raft_log_level level, const char *target, const char *message, void *data)
{
    (void)level, (void)target, (void)message, (void)data;
    lines++;
    if (!is_blocked) usleep(300000);
    while (is_blocked) usleep(1000);
}

static void use_in_a_child(const char *port)
{
    pid_t child = fork();
    int status = 0;
    if (!child) {
        CHECK(raft_client_set_text(local, "k", "w", 1000, NULL) == RAFT_FORKED);
        raft_node_free(node); /* does nothing */
        CHECK(!raft_set_log_callback(NULL, NULL, 0));
        raft_node_free(start(port, NULL));
        _exit(0);
    }
    CHECK(waitpid(child, &status, 0) == child && status == 0);
}

int main(int argc, char **argv)
{
    complaints = fcntl(2, F_DUPFD, 3);
    if (argc != 4) return 2;
    const char *moment = argv[1], *port = argv[2], *other = argv[3];
    int is = 0;
#define MOMENT(name) (!strcmp(moment, name) && ++is)
    /* Stopping a node waits only a second for the log callback, so its writes must not wait for a disk. */
    node = start(port, strcmp(moment, "log-callback") ? "data" : NULL);
    CHECK(!raft_node_client(node, &local));
    open_client(port);
    if (MOMENT("exit")) {
        atexit(use_and_free);
        return 0;
    }
    if (MOMENT("end-of-thread")) {
        pthread_key_t key;
        pthread_t thread;
        pthread_key_create(&key, at_the_end_of_a_thread);
        pthread_create(&thread, NULL, end_with_a_destructor, &key);
        pthread_join(thread, NULL);
        return 0;
    }
    if (MOMENT("cancelled")) {
        raft_watch *watch;
        pthread_t thread;
        raft_range all = {.size = sizeof all, .prefix = ""};
        CHECK(!raft_client_watch_range(client, &all, RAFT_SINCE_NOW, 0, &watch));
        pthread_create(&thread, NULL, wait_for_a_change, watch);
        usleep(200000);
        pthread_cancel(thread);
        pthread_join(thread, NULL);
        raft_watch_free(watch);
    }
    if (MOMENT("no-standard-files")) {
        char path[4096];
        for (int n = 0; n < 3; n++) close(n);
        CHECK(!raft_node_stop(node, 0));
        CHECK(!raft_node_start(node));
        CHECK(!raft_client_set_text(local, "k", "w", 0, NULL));
        for (int n = 0; n < 3; n++) {
            char link[32];
            snprintf(link, sizeof link, "/proc/self/fd/%d", n);
            ssize_t size = readlink(link, path, sizeof path - 1);
            path[size > 0 ? size : 0] = 0;
            CHECK(size < 0 || !strcmp(path, "/dev/null"));
        }
    }
    if (MOMENT("log-callback")) {
        CHECK(!raft_set_log_callback(count, NULL, RAFT_LOG_INFO));
        raft_node_free(start(other, NULL));
        CHECK(lines > 0);
        CHECK(!raft_set_log_callback(NULL, NULL, 0));
    }
    if (MOMENT("slow-log-callback")) {
        is_blocked = 1;
        CHECK(!raft_set_log_callback(slow, NULL, RAFT_LOG_TRACE));
        raft_node *another = start(other, NULL);
        CHECK(!raft_node_stop(another, 5000)); /* returns although the callback does not */
        raft_node_free(another);
        is_blocked = 0;
        CHECK(!raft_set_log_callback(NULL, NULL, 0));
    }
    if (MOMENT("fork-while-logging")) {
        CHECK(!raft_set_log_callback(slow, NULL, RAFT_LOG_TRACE));
        /* A node logs several lines until it leads. */
        CHECK(!raft_node_stop(node, 0));
        CHECK(!raft_node_start(node));
        for (int waited = 0; !lines && waited < 10000; waited++) usleep(1000);
        CHECK(lines > 0);
        use_in_a_child(other);
        CHECK(!raft_set_log_callback(NULL, NULL, 0));
    }
    CHECK(is == 1);
    use_and_free();
    return 0;
}
