/*
 * A member with two lists of tags: `notes` in memory, and `rows` on disk. A test blocks or fails their
 * callbacks with the flags that raft_harness/state_table/objects.py describes.
 *
 *     held_node NODE_ID PORT PREFIX VERSION_OF_ROWS [SETTING VALUE]...
 *
 * Each input line "ID FUNCTION FIRST SECOND TIMEOUT_MS" runs one of `functions` on a new thread, which then
 * creates the file PREFIX.result-ID with "STATUS MAYBE_HAPPENED TEXT". The text is JSON or an error message.
 * At the end of the input, the program frees its node.
 */
#define _POSIX_C_SOURCE 200809L
#include <assert.h>
#include <poll.h>
#include <pthread.h>
#include <raft.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { TEXT_SIZE = 1 << 16, PATH_SIZE = 4096, MARK_SIZE = 32, TTL_MS = 60000 };

static const char *prefix;
static raft_node *node;
static raft_client *client;

static void require(raft_status status) {
    if (status != RAFT_OK) {
        fprintf(stderr, "%s: %s\n", raft_status_name(status), raft_last_error_message());
        exit(1);
    }
}

/* Adds a JSON string to a list that has no brackets. */
static void append(char *list, const char *tag) {
    size_t used = strlen(list);
    assert(used + strlen(tag) + 8 < TEXT_SIZE);
    sprintf(list + used, "%s\"%s\"", used ? "," : "", tag);
}

static FILE *open_file(const char *start, const char *separator, const char *end, const char *mode) {
    char path[PATH_SIZE];
    snprintf(path, sizeof path, "%s%s%s", start, separator, end);
    return fopen(path, mode);
}

/* ==== Flags ==== */

static bool has_flag(const char *name) {
    FILE *file = open_file(prefix, ".", name, "r");
    if (file) fclose(file);
    return file != NULL;
}

static void report_reached(void) { fclose(open_file(prefix, ".", "reached", "w")); }

static void hold(const char *flag) {
    while (has_flag(flag)) {
        report_reached();
        poll(NULL, 0, 50);
    }
}

/* ==== The state machines ==== */

typedef struct {
    char tags[TEXT_SIZE];
    char folder[PATH_SIZE];
    atomic_bool is_in_callback;
} tag_list;

/* The callbacks of one state machine must not overlap, except for `copy`. */
static tag_list *enter(void *user_data) {
    tag_list *list = user_data;
    bool was_in_callback = atomic_exchange(&list->is_in_callback, true);
    assert(!was_in_callback);
    return list;
}

static void leave(tag_list *list) { atomic_store(&list->is_in_callback, false); }

static void reply_text(raft_reply *reply, const char *text) { raft_reply_write(reply, text, strlen(text)); }

/* A command is {"call": "add", "args": ["TAG"]}, as for the Python objects. Its result is "TAG". */
static void apply(void *user_data, const raft_command *commands, size_t count) {
    tag_list *list = enter(user_data);
    for (size_t n = 0; n < count; n++) {
        char tag[128];
        int matched = sscanf(commands[n].data, "%*[^[][\"%127[^\"]", tag);
        assert(matched == 1);
        if (strcmp(tag, "trigger") == 0) {
            hold("hold-apply");
            if (has_flag("fail-apply")) {
                raft_reply_fail(commands[n].reply, "this host cannot apply the command");
                break;
            }
        }
        append(list->tags, tag);
        reply_text(commands[n].reply, "\"");
        reply_text(commands[n].reply, tag);
        reply_text(commands[n].reply, "\"");
    }
    leave(list);
}

static void query(void *user_data, const void *question, size_t size, raft_reply *reply) {
    (void)question;
    (void)size;
    tag_list *list = enter(user_data);
    reply_text(reply, "[");
    reply_text(reply, list->tags);
    reply_text(reply, "]");
    leave(list);
}

static void snapshot(void *user_data, raft_reply *reply) {
    tag_list *list = enter(user_data);
    reply_text(reply, list->tags);
    leave(list);
}

static void restore(void *user_data, const void *tags, size_t size, raft_reply *reply) {
    tag_list *list = enter(user_data);
    if (has_flag("fail-restore")) {
        report_reached();
        raft_reply_fail(reply, "this host cannot restore the snapshot");
    } else {
        if (size > 0) hold(strstr(tags, "\"missed\"") ? "hold-install" : "hold-restore");
        strcpy(list->tags, tags);
    }
    leave(list);
}

static void run_version(void *user_data, uint32_t version, raft_reply *reply) {
    (void)version;
    (void)reply;
    tag_list *list = enter(user_data);
    hold("hold-migrate");
    leave(list);
}

/* The file "state" has the mark, followed by the tags. */
static bool read_state(const char *folder, char *mark, char *tags) {
    FILE *file = open_file(folder, "/", "state", "r");
    tags[0] = '\0';
    if (!file) return false;
    mark[fread(mark, 1, MARK_SIZE, file)] = '\0';
    tags[fread(tags, 1, TEXT_SIZE - 1, file)] = '\0';
    fclose(file);
    return true;
}

static void write_state(const char *folder, const char *mark, const char *tags) {
    FILE *file = open_file(folder, "/", "state", "w");
    fprintf(file, "%s%s", mark, tags);
    fclose(file);
}

static void open_state(void *user_data, const char *folder, raft_reply *reply) {
    tag_list *list = enter(user_data);
    char mark[MARK_SIZE + 1];
    hold("hold-open");
    snprintf(list->folder, sizeof list->folder, "%s", folder);
    if (read_state(folder, mark, list->tags)) reply_text(reply, mark);
    leave(list);
}

static void save_state(void *user_data, const char *mark, raft_reply *reply) {
    (void)reply;
    tag_list *list = enter(user_data);
    hold("hold-save");
    write_state(list->folder, mark, list->tags);
    leave(list);
}

static void copy_state(void *user_data, const char *folder, raft_reply *reply) {
    const tag_list *list = user_data;
    char mark[MARK_SIZE + 1];
    char tags[TEXT_SIZE];
    if (read_state(list->folder, mark, tags)) {
        write_state(folder, mark, tags);
    } else {
        raft_reply_fail(reply, "nothing was saved");
    }
}

static void close_state(void *user_data) { leave(enter(user_data)); }

/* ==== The functions that a test calls ==== */

typedef struct call {
    char id[32], function[32], first[128], second[128];
    uint32_t timeout_ms;
    char command[256];
    char text[TEXT_SIZE];
    pthread_t thread;
    struct call *previous;
    /* For raft_client_propose_async(). */
    sem_t done;
    raft_status status;
    atomic_int callbacks;
} call;

/* Returns a status. Keeps the message of the call's first error, which a cleanup could replace. */
static raft_status note(call *c, raft_status status) {
    if (status != RAFT_OK && !c->text[0]) snprintf(c->text, TEXT_SIZE, "%s", raft_last_error_message());
    return status;
}

static raft_status take_value(call *c, raft_status status, raft_value *value) {
    assert((status == RAFT_OK) == (value != NULL));
    if (value) snprintf(c->text, TEXT_SIZE, "%s", raft_value_data(value));
    note(c, status);
    raft_value_free(value);
    return status;
}

static uint32_t consistency(const call *c) {
    return strcmp(c->second, "stale") == 0 ? RAFT_CONSISTENCY_STALE : RAFT_CONSISTENCY_LINEARIZABLE;
}

static raft_status call_nothing(call *c) { return note(c, RAFT_OK); }

static raft_status call_propose(call *c) {
    raft_value *result;
    raft_status status = raft_client_propose_on(client, c->first, c->command, strlen(c->command), 0, &result);
    return take_value(c, status, result);
}

static void on_done(raft_status status, raft_value *result, void *user_data) {
    call *c = user_data;
    int earlier_callbacks = atomic_fetch_add(&c->callbacks, 1);
    assert(earlier_callbacks == 0);
    c->status = take_value(c, status, result);
    sem_post(&c->done);
}

static raft_status call_propose_async(call *c) {
    sem_init(&c->done, 0, 0);
    raft_status status = raft_client_propose_async(client, c->command, strlen(c->command), 0, on_done, c);
    if (status != RAFT_OK) return note(c, status);
    sem_wait(&c->done);
    return c->status;
}

static raft_status call_queue_propose(call *c) {
    raft_queue *queue;
    raft_status status = note(c, raft_client_queue(client, &queue));
    if (status != RAFT_OK) return status;
    status = note(c, raft_queue_propose(queue, c->first, c->command, strlen(c->command), NULL));
    if (status == RAFT_OK) {
        struct pollfd readable = {.fd = raft_queue_fd(queue), .events = POLLIN};
        raft_event event = {.size = sizeof event};
        while (!raft_queue_next(queue, &event)) poll(&readable, 1, -1);
        status = take_value(c, event.status, event.value);
    }
    raft_queue_free(queue);
    return status;
}

static raft_status call_query(call *c) {
    raft_value *result;
    raft_status status = raft_client_query_on(client, c->first, "", 0, consistency(c), 0, &result);
    return take_value(c, status, result);
}

static raft_status call_changes(call *c) {
    uint64_t revision;
    raft_status status = note(c, raft_client_changes(client, c->first, UINT64_MAX, 0, 0, &revision));
    return status == RAFT_OK ? note(c, raft_client_changes(client, c->first, revision, 10, 0, &revision)) : status;
}

static raft_status call_set(call *c) { return note(c, raft_client_set_text(client, c->first, "1", 0, NULL)); }

static raft_status call_list(call *c) {
    raft_range range = {.size = sizeof range, .prefix = "", .keys_only = true};
    raft_result *result;
    raft_status status = note(c, raft_client_list(client, &range, consistency(c), 0, &result));
    if (status != RAFT_OK) return status;
    char keys[TEXT_SIZE] = "";
    for (size_t n = 0; n < result->count; n++) append(keys, result->entries[n]->key);
    snprintf(c->text, TEXT_SIZE, "[%.*s]", TEXT_SIZE - 3, keys);
    raft_result_free(result);
    return status;
}

static raft_status call_watch(call *c) {
    raft_range range = {.size = sizeof range, .key = c->first};
    raft_watch *watch;
    raft_result *changes = NULL;
    raft_status status = note(c, raft_client_watch_range(client, &range, RAFT_SINCE_NOW, 0, &watch));
    if (status == RAFT_OK) status = call_set(c);
    if (status == RAFT_OK) status = note(c, raft_watch_next_changes(watch, c->timeout_ms, &changes));
    if (status == RAFT_OK) assert(strcmp(changes->entries[0]->key, c->first) == 0);
    raft_result_free(changes);
    raft_watch_free(watch);
    return status;
}

static raft_status call_lease(call *c) {
    raft_lease *lease;
    raft_status status = note(c, raft_client_lease(client, TTL_MS, 0, &lease));
    raft_write_options options = {.size = sizeof options, .lease = raft_lease_id(lease)};
    if (status == RAFT_OK) {
        status = note(c, raft_client_set_text_with(client, c->first, "1", &options, 0, NULL));
    }
    if (status == RAFT_OK) status = note(c, raft_lease_release(lease, 0));
    raft_lease_free(lease);
    return status;
}

static raft_status call_lock(call *c) {
    raft_lock *lock;
    raft_status status = note(c, raft_client_lock(client, c->first, TTL_MS, c->timeout_ms, &lock));
    if (status == RAFT_OK) status = note(c, raft_lock_release(lock, 0));
    raft_lock_free(lock);
    return status;
}

static raft_status call_job(call *c) {
    raft_job *job = NULL;
    raft_status status = note(c, raft_client_job_put(client, c->first, "1", NULL, 0, NULL));
    if (status == RAFT_OK)
        status = note(c, raft_client_job_claim(client, c->first, NULL, c->timeout_ms, &job));
    if (status == RAFT_OK) status = note(c, raft_job_ack(job, NULL, "2", 0, c->timeout_ms));
    raft_job_free(job);
    return status;
}

static raft_status call_info(call *c) {
    raft_info *info;
    raft_status status = note(c, raft_client_info(client, 0, &info));
    raft_info_free(info);
    return status;
}

static raft_status call_transfer(call *c) {
    return note(c, raft_client_transfer(client, c->first, c->timeout_ms, NULL));
}

static raft_status call_stop(call *c) { return note(c, raft_node_stop(node, c->timeout_ms)); }

static const struct {
    const char *name;
    raft_status (*run)(call *);
} functions[] = {
    {"nothing", call_nothing},
    {"propose", call_propose},
    {"propose_async", call_propose_async},
    {"queue_propose", call_queue_propose},
    {"query", call_query},
    {"changes", call_changes},
    {"set", call_set},
    {"list", call_list},
    {"watch", call_watch},
    {"lease", call_lease},
    {"lock", call_lock},
    {"job", call_job},
    {"info", call_info},
    {"transfer", call_transfer},
    {"stop", call_stop},
};

/* The file appears with its whole content. */
static void write_result(const call *c, raft_status status) {
    char draft[PATH_SIZE], path[PATH_SIZE];
    snprintf(draft, sizeof draft, "%s.draft-%s", prefix, c->id);
    snprintf(path, sizeof path, "%s.result-%s", prefix, c->id);
    FILE *file = fopen(draft, "w");
    fprintf(file, "%s %d %s", raft_status_name(status), raft_status_maybe_happened(status), c->text);
    fclose(file);
    rename(draft, path);
}

static void *run_call(void *argument) {
    call *c = argument;
    size_t n = 0;
    while (strcmp(functions[n].name, c->function) != 0) {
        n++;
        assert(n < sizeof functions / sizeof *functions);
    }
    snprintf(c->command, sizeof c->command, "{\"call\": \"add\", \"args\": [\"%s\"]}", c->second);
    write_result(c, functions[n].run(c));
    return NULL;
}

/* Runs the calls in the input, and returns once all have ended. */
static void serve(void) {
    call *last = NULL;
    for (;;) {
        call *c = calloc(1, sizeof *c);
        if (scanf("%31s %31s %127s %127s %u", c->id, c->function, c->first, c->second, &c->timeout_ms) != 5) {
            break;
        }
        c->previous = last;
        last = c;
        pthread_create(&c->thread, NULL, run_call, c);
    }
    for (call *c = last; c; c = c->previous) pthread_join(c->thread, NULL);
}

static void log_line(raft_log_level level, const char *target, const char *message, void *user_data) {
    (void)level;
    (void)user_data;
    fprintf(stderr, "%s: %s\n", target, message);
}

int main(int count, char **arguments) {
    static tag_list notes, rows;
    prefix = arguments[3];
    raft_state_machine in_memory = {
        .size = sizeof in_memory, .name = "notes", .version = 1, .user_data = &notes,
        .apply = apply, .query = query, .snapshot = snapshot, .restore = restore,
    };
    raft_state_machine on_disk = {
        .size = sizeof on_disk, .name = "rows", .version = (uint32_t)atoi(arguments[4]), .user_data = &rows,
        .apply = apply, .query = query, .run_version = run_version,
        .open = open_state, .save = save_state, .copy = copy_state, .close = close_state,
    };
    raft_node_config *config;
    require(raft_set_log_callback(log_line, NULL, RAFT_LOG_INFO));
    require(raft_node_config_new(arguments[1], (uint16_t)atoi(arguments[2]), &config));
    for (int n = 5; n + 1 < count; n += 2) {
        require(raft_node_config_set(config, arguments[n], arguments[n + 1]));
    }
    require(raft_node_config_set_state_machine(config, &in_memory));
    require(raft_node_config_add_state_machine(config, &on_disk));
    require(raft_node_open(config, &node));
    raft_node_config_free(config);
    require(raft_node_start(node));
    require(raft_node_client(node, &client));
    serve();
    raft_client_free(client);
    raft_node_free(node);
    return 0;
}
