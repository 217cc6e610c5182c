/* Every kind of call on raft.h once, for valgrind. Its argument is a free port. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <raft.h>

#include "../../raft-ffi/tests/check.h"

#define RANGE(...) (&(raft_range){.size = sizeof(raft_range), __VA_ARGS__})

static raft_node *make_node(unsigned short port)
{
    char peers[64];
    raft_node_config *config;
    raft_node *node;
    snprintf(peers, sizeof peers, "n=127.0.0.1:%d", port);
    CHECK(raft_node_config_new("n", port, &config) == RAFT_OK);
    CHECK(raft_node_config_set_join(config, "127.0.0.1:1") == RAFT_OK);
    CHECK(raft_node_config_set_join(config, "nowhere") == RAFT_CONFIG);
    CHECK(raft_node_config_set_peers(config, peers) == RAFT_OK);
    CHECK(raft_node_config_set_host(config, "127.0.0.1") == RAFT_OK);
    CHECK(raft_node_config_set_data_dir(config, "data") == RAFT_OK);
    CHECK(raft_node_config_set_ephemeral(config, true) == RAFT_OK);
    CHECK(raft_node_config_set_election_timeout_ms(config, 200, 400) == RAFT_OK);
    CHECK(raft_node_config_set_heartbeat_interval_ms(config, 50) == RAFT_OK);
    CHECK(raft_node_config_set_max_value_bytes(config, 1000) == RAFT_OK);
    CHECK(raft_node_config_set_request_timeout_ms(config, 120000) == RAFT_OK);
    CHECK(raft_node_config_set_record_mib(config, 1) == RAFT_OK);
    CHECK(raft_node_config_set_snapshot_mib(config, 1) == RAFT_OK);
    CHECK(raft_node_config_set(config, "max_keys", "100000") == RAFT_OK);
    CHECK(raft_node_config_set(config, "max_keys", "many") == RAFT_CONFIG);
    CHECK(raft_node_open(config, &node) == RAFT_OK);
    raft_node_config_free(config);
    return node;
}

static raft_client *make_client(unsigned short port)
{
    char endpoint[64];
    raft_client_config *config;
    raft_client *client;
    snprintf(endpoint, sizeof endpoint, "127.0.0.1:%d", port);
    CHECK(raft_client_config_new(&config) == RAFT_OK);
    CHECK(raft_client_config_set_endpoints(config, endpoint) == RAFT_OK);
    CHECK(raft_client_config_set_timeout_ms(config, 120000) == RAFT_OK);
    CHECK(raft_client_config_set_consistency(config, RAFT_CONSISTENCY_LINEARIZABLE) == RAFT_OK);
    CHECK(raft_client_config_set_tls(config, "no file", NULL, NULL) == RAFT_OK);
    CHECK(raft_client_open(config, &client) == RAFT_BAD_REQUEST);
    raft_client_config_free(config);
    CHECK(raft_client_config_new(&config) == RAFT_OK);
    CHECK(raft_client_config_set_endpoints(config, endpoint) == RAFT_OK);
    CHECK(raft_client_config_set_timeout_ms(config, 120000) == RAFT_OK);
    CHECK(raft_client_open(config, &client) == RAFT_OK);
    raft_client_config_free(config);
    return client;
}

static void writes(raft_client *local, raft_client *client)
{
    uint64_t first = 0, second = 0;
    CHECK(raft_client_set(local, "bytes", "\xff\0b", 3, 0, &first) == RAFT_OK);
    CHECK(raft_client_set_text(client, "text", "h\xc3\xa9", 0, &second) == RAFT_OK);
    CHECK(first > 0 && second > first);
    CHECK(raft_client_set_json(client, "json", "{\"a\": [1, 2.50]}", 0, NULL) == RAFT_OK);
    CHECK(raft_client_set(local, "empty", NULL, 0, 0, NULL) == RAFT_OK);
}

static void expect(raft_value *value, raft_kind kind, const char *data, size_t size, const char *json)
{
    CHECK(raft_value_kind(value) == kind);
    CHECK(raft_value_size(value) == size);
    CHECK(memcmp(raft_value_data(value), data, size + 1) == 0);
    CHECK(strcmp(raft_value_json(value), json) == 0);
    CHECK(raft_value_revision(value) > 0);
    raft_value_free(value);
}

static void reads(raft_client *local, raft_client *client)
{
    raft_value *value;
    CHECK(raft_client_get(client, "bytes", 0, 0, &value) == RAFT_OK);
    expect(value, RAFT_KIND_BYTES, "\xff\0b", 3, "{\"$base64\":\"/wBi\"}");
    CHECK(raft_client_get(local, "text", RAFT_CONSISTENCY_LINEARIZABLE, 0, &value) == RAFT_OK);
    expect(value, RAFT_KIND_TEXT, "h\xc3\xa9", 3, "\"h\xc3\xa9\"");
    CHECK(raft_client_get(local, "json", RAFT_CONSISTENCY_STALE, 0, &value) == RAFT_OK);
    expect(value, RAFT_KIND_JSON, "{\"a\": [1, 2.50]}", 16, "{\"a\": [1, 2.50]}");
    CHECK(raft_client_get(client, "empty", RAFT_CONSISTENCY_STALE, 0, &value) == RAFT_OK);
    expect(value, RAFT_KIND_BYTES, "", 0, "\"\"");
}

static void lists(raft_client *local, raft_client *client)
{
    raft_result *keys;
    CHECK(raft_client_list(client, RANGE(.prefix = "", .keys_only = true), 0, 0, &keys) == RAFT_OK);
    CHECK(keys->count == 4);
    CHECK(strcmp(keys->entries[0]->key, "bytes") == 0 && keys->entries[0]->key_size == 5);
    raft_result_free(keys);
    CHECK(raft_client_list(local, RANGE(.prefix = "te", .keys_only = true), 0, 0, &keys) == RAFT_OK);
    CHECK(keys->count == 1);
    raft_result_free(keys);
}

static void documents(raft_client *local, raft_client *client)
{
    char *json;
    uint64_t index, bytes, took;
    CHECK(raft_client_status(local, 0, &json) == RAFT_OK && strstr(json, "\"leader\""));
    raft_string_free(json);
    CHECK(raft_client_explain(local, 0, &json) == RAFT_OK && strstr(json, "\"ok\":true"));
    raft_string_free(json);
    CHECK(raft_client_status(client, 0, &json) == RAFT_OK);
    raft_string_free(json);
    CHECK(raft_client_explain(client, 0, &json) == RAFT_OK);
    raft_string_free(json);
    CHECK(raft_client_members(local, 0, &json) == RAFT_OK && strstr(json, "\"voter\""));
    raft_string_free(json);
    CHECK(raft_client_members(client, 0, &json) == RAFT_OK);
    raft_string_free(json);
    CHECK(raft_client_add_member(local, "n", "127.0.0.1:1", false, 0) == RAFT_CONFLICT);
    CHECK(raft_client_add_member(client, "n", "nowhere", true, 0) == RAFT_BAD_REQUEST);
    CHECK(raft_client_promote_member(local, "n", 0) == RAFT_OK);
    CHECK(raft_client_promote_member(client, "other", 0) == RAFT_CONFLICT);
    CHECK(raft_client_remove_member(local, "n", false, 0) == RAFT_CONFLICT);
    CHECK(raft_client_remove_member(client, "other", true, 0) == RAFT_CONFLICT);
    CHECK(raft_client_set_priority(local, "n", 1, 0) == RAFT_OK);
    CHECK(raft_client_set_priority(client, "other", 1, 0) == RAFT_CONFLICT);
    CHECK(raft_client_replace_member(local, "other", "m", "127.0.0.1:1", 0) == RAFT_CONFLICT);
    CHECK(raft_client_replace_member(client, "n", "m", "nowhere", 0) == RAFT_BAD_REQUEST);
    CHECK(raft_client_snapshot(local, 0, &index, &bytes, NULL) == RAFT_OK && index > 0 && bytes > 0);
    CHECK(raft_client_snapshot(client, 0, &bytes, NULL, &took) == RAFT_OK && bytes > index && took < 60000);
    CHECK(raft_client_transfer(local, "n", 0, NULL) == RAFT_OK);
    CHECK(raft_client_transfer(client, "n", 0, &json) == RAFT_OK && strcmp(json, "n") == 0);
    raft_string_free(json);
    CHECK(raft_client_transfer(client, NULL, 0, &json) == RAFT_CONFLICT && json == NULL);
}

static void conditions(raft_client *local, raft_client *client)
{
    raft_write_options options = {.size = sizeof options, .condition = RAFT_IF_ABSENT};
    uint64_t revision = 1, lease = 0, count = 0;
    int64_t sum = 0;
    bool deleted = false;
    char *json;
    raft_result *listed;
    CHECK(raft_client_lease_grant(client, 60000, 0, &lease) == RAFT_OK && lease > 0);
    options.lease = lease;
    CHECK(raft_client_set_with(local, "if/a", "\xff", 1, &options, 0, NULL) == RAFT_OK);
    CHECK(raft_last_error_entry() == NULL);
    CHECK(raft_client_set_text_with(client, "if/a", "no", &options, 0, &revision) == RAFT_CONDITION_FAILED);
    CHECK(!strcmp(raft_last_error_reason(), ""));
    CHECK(revision == 0 && !strcmp(raft_value_data(raft_last_error_entry()->value), "\xff"));
    options.lease = 0;
    options.condition = RAFT_IF_VALUE;
    options.value = "{\"$base64\":\"/w==\"}";
    CHECK(raft_client_set_json_with(client, "if/b", "1", &options, 0, NULL) == RAFT_CONDITION_FAILED);
    CHECK(raft_last_error_entry() == NULL);
    CHECK(raft_client_delete_with(local, "if/a", &options, 0, &deleted, &revision) == RAFT_OK && deleted);
    CHECK(raft_client_delete_with(client, "if/a", NULL, 0, &deleted, NULL) == RAFT_OK && !deleted);
    options.ttl_ms = 5;
    CHECK(raft_client_delete_with(local, "if/a", &options, 0, NULL, NULL) == RAFT_BAD_REQUEST);
    CHECK(raft_last_error_entry() == NULL);
    CHECK(raft_client_increment(local, "if/n", 5, 0, NULL, NULL) == RAFT_OK);
    CHECK(raft_client_increment(client, "if/n", -7, 0, &sum, &revision) == RAFT_OK && sum == -2);
    CHECK(raft_client_txn(local, "{\"then\":[{\"get\":{\"key\":\"if/n\"}}]}", 0, &json) == RAFT_OK);
    CHECK(strstr(json, "\"value\":-2"));
    raft_string_free(json);
    CHECK(raft_client_txn(client, "{\"than\":[]}", 0, &json) == RAFT_BAD_REQUEST && json == NULL);
    CHECK(raft_client_list(client, RANGE(.prefix = "if/", .count_only = true), 0, 0, &listed) == RAFT_OK);
    CHECK(listed->number == 1);
    raft_result_free(listed);
    CHECK(raft_client_list(local, RANGE(.prefix = ""), RAFT_CONSISTENCY_STALE, 0, &listed) == RAFT_OK);
    raft_result_free(listed);
    CHECK(raft_client_lease_keep(local, lease, 0) == RAFT_OK);
    CHECK(raft_client_lease_revoke(client, lease, 0, &count) == RAFT_OK && count == 0);
    CHECK(raft_client_lease_keep(client, lease, 0) == RAFT_LEASE_NOT_FOUND);
    CHECK(raft_client_lease_revoke(local, lease, 0, NULL) == RAFT_LEASE_NOT_FOUND);
    CHECK(raft_client_lease_grant(local, 0, 0, &lease) == RAFT_BAD_REQUEST && lease == 0);
    CHECK(raft_client_delete(client, "if/n", 0, NULL, NULL) == RAFT_OK);
}

static void locks(raft_client *local, raft_client *client)
{
    raft_lock *lock = NULL, *other = NULL;
    raft_value *leader = NULL;
    CHECK(raft_client_campaign(local, "job", "first", 600000, 0, &lock) == RAFT_OK && raft_lock_is_held(lock));
    CHECK(raft_client_lock(local, "job", 600000, 1, &other) != RAFT_OK && other == NULL);
    CHECK(raft_lock_proclaim(lock, "second", 0) == RAFT_OK && strstr(raft_lock_guard(lock), "job/"));
    CHECK(raft_client_election_leader(client, "job", 0, &leader) == RAFT_OK);
    CHECK(!strcmp(raft_value_json(leader), "\"second\""));
    CHECK(raft_value_revision(leader) == raft_lock_token(lock));
    raft_value_free(leader);
    CHECK(raft_lock_wait_lost(lock, 1) == RAFT_TIMEOUT);
    CHECK(raft_lock_release(lock, 0) == RAFT_OK && !raft_lock_is_held(lock));
    CHECK(raft_lock_wait_lost(lock, 0) == RAFT_INTERRUPTED);
    CHECK(raft_client_lock(client, "job", 600000, 0, &other) == RAFT_OK);
    CHECK(raft_lock_token(other) > raft_lock_token(lock));
    raft_lock_free(lock);
    raft_lock_free(other);
    CHECK(raft_client_campaign(client, "", "x", 0, 0, &lock) == RAFT_BAD_REQUEST && lock == NULL);
    CHECK(raft_client_election_leader(local, "job", 0, &leader) == RAFT_NOT_FOUND && leader == NULL);
}

static void watches(raft_client *local, raft_client *client)
{
    raft_watch *watch = NULL;
    raft_result *changes = NULL;
    CHECK(raft_client_watch_range(local, RANGE(.prefix = "seen/"), RAFT_SINCE_NOW, 0, &watch) == RAFT_OK);
    CHECK(raft_watch_next_changes(watch, 50, &changes) == RAFT_TIMEOUT && changes == NULL);
    CHECK(raft_client_set_text(client, "seen/a", "x", 0, NULL) == RAFT_OK);
    CHECK(raft_watch_next_changes(watch, 0, &changes) == RAFT_OK && !changes->entries[0]->deleted);
    CHECK(!strcmp(changes->entries[0]->key, "seen/a"));
    raft_result_free(changes);
    raft_watch_free(watch);
    CHECK(raft_client_watch_range(client, RANGE(.key = "seen/a"), 1, 0, &watch) == RAFT_OK);
    CHECK(raft_watch_next_changes(watch, 0, &changes) == RAFT_OK);
    CHECK(!strcmp(raft_value_data(changes->entries[0]->value), "x"));
    raft_result_free(changes);
    CHECK(raft_watch_stop(watch) == RAFT_OK);
    CHECK(raft_watch_next_changes(watch, 0, &changes) == RAFT_INTERRUPTED && changes == NULL);
    raft_watch_free(watch);
    CHECK(raft_client_watch_range(client, RANGE(.key = "a", .prefix = "a"), 0, 0, &watch) == RAFT_BAD_REQUEST);
    CHECK(watch == NULL);
    CHECK(raft_client_delete(client, "seen/a", 0, NULL, NULL) == RAFT_OK);
}

static void failures(raft_node *node, raft_client *local, raft_client *client)
{
    static const char large[1001];
    raft_value *value = (raft_value *)node;
    bool deleted = false;
    uint64_t revision = 1;
    CHECK(raft_client_delete(local, "text", 0, &deleted, &revision) == RAFT_OK && deleted && revision > 1);
    CHECK(raft_client_delete(client, "text", 0, &deleted, NULL) == RAFT_OK && !deleted);
    CHECK(raft_client_get(client, "text", 0, 0, &value) == RAFT_NOT_FOUND && value == NULL);
    CHECK(strstr(raft_last_error_message(), "\"text\" is not set"));
    CHECK(raft_client_set(local, "k", large, sizeof large, 0, &revision) == RAFT_TOO_LARGE && revision == 0);
    CHECK(raft_client_set(client, "k", large, sizeof large, 0, NULL) == RAFT_TOO_LARGE);
    CHECK(raft_client_set_json(client, "k", "{", 0, NULL) == RAFT_BAD_REQUEST);
    CHECK(raft_node_start(node) == RAFT_OK);
    CHECK(strcmp(raft_status_name(RAFT_CONFLICT), "conflict") == 0);
    CHECK(raft_status_is_retryable(RAFT_NO_LEADER) && !raft_status_is_retryable(RAFT_SHUTTING_DOWN));
}

static void failed_jobs(raft_client *producer, raft_client *worker)
{
    raft_claim_options once = {.size = sizeof once, .ttl_ms = 600000, .max_attempts = 1};
    char *id;
    raft_job *job;
    raft_job_info *info;
    raft_value *result;
    bool found;
    uint64_t failed;
    CHECK(raft_client_job_put(producer, "jobs", "1", NULL, 0, &id) == RAFT_OK);
    CHECK(raft_client_job_claim(worker, "jobs", &once, 0, &job) == RAFT_OK);
    CHECK(raft_job_release(job, "no paper", 0, 0) == RAFT_OK && !raft_job_is_held(job));
    raft_job_free(job);
    CHECK(raft_client_job_result(producer, "jobs", id, 0, &result) == RAFT_CONDITION_FAILED && !result);
    CHECK(!strcmp(raft_last_error_reason(), "job_failed") && strstr(raft_last_error_message(), "no paper"));
    CHECK(raft_client_job_info(producer, "jobs", id, 0, &info) == RAFT_OK);
    CHECK(info->state == RAFT_JOB_FAILED && !strcmp(info->error, "no paper") && !info->result);
    raft_job_info_free(info);
    CHECK(raft_client_job_retry(producer, "jobs", id, 0, &found) == RAFT_OK && found);
    CHECK(raft_client_job_claim(worker, "jobs", &once, 0, &job) == RAFT_OK);
    raft_job_free(job); /* This attempt fails too. */
    CHECK(raft_client_job_result(producer, "jobs", id, 0, &result) == RAFT_CONDITION_FAILED);
    CHECK(raft_client_job_counts(producer, "jobs", 0, NULL, NULL, NULL, &failed) == RAFT_OK && failed == 1);
    CHECK(raft_client_job_discard(producer, "jobs", id, 0, &found) == RAFT_OK && found);
    CHECK(raft_client_job_result(producer, "jobs", id, 0, &result) == RAFT_NOT_FOUND);
    CHECK(!strcmp(raft_last_error_reason(), "job_not_found"));
    raft_string_free(id);
}

static void jobs(raft_client *producer, raft_client *worker)
{
    raft_put_options unique = {.size = sizeof unique, .unique = "key"};
    raft_claim_options slow = {.size = sizeof slow, .ttl_ms = 600000,
                               .max_attempts = RAFT_UNLIMITED_ATTEMPTS};
    char *id;
    raft_job *job;
    raft_job_info *info;
    raft_txn *txn;
    raft_value *result;
    CHECK(raft_client_job_put(producer, "jobs", "\"text\"", &unique, 0, &id) == RAFT_OK);
    CHECK(raft_client_job_result(producer, "jobs", id, 1, &result) == RAFT_TIMEOUT && !result);
    CHECK(raft_client_job_claim(worker, "jobs", &slow, 0, &job) == RAFT_OK);
    CHECK(raft_job_postpone(job, 0, 0) == RAFT_OK);
    raft_job_free(job);
    CHECK(raft_client_job_claim(worker, "jobs", &slow, 0, &job) == RAFT_OK);
    CHECK(!strcmp(raft_job_id(job), id) && raft_job_attempt(job) == 1 && raft_job_token(job) > 0);
    CHECK(!strcmp(raft_value_data(raft_job_value(job)), "text") && raft_job_is_held(job));
    CHECK(raft_job_report(job, "[1]", 0) == RAFT_OK);
    CHECK(raft_client_job_info(producer, "jobs", id, 0, &info) == RAFT_OK);
    CHECK(info->state == RAFT_JOB_RUNNING && !strcmp(raft_value_json(info->progress), "[1]") && !info->error);
    raft_job_info_free(info);

    /* A condition must not be ignored. */
    CHECK(raft_txn_new(&txn) == RAFT_OK);
    CHECK(raft_txn_if(txn, "k", RAFT_KEY_VERSION, RAFT_IS_EQUAL, 9) == RAFT_OK);
    CHECK(raft_job_ack(job, txn, NULL, 0, 0) == RAFT_BAD_REQUEST && raft_job_is_held(job));
    raft_txn_free(txn);
    CHECK(raft_txn_new(&txn) == RAFT_OK && raft_txn_increment(txn, "acknowledged", 1) == RAFT_OK);
    CHECK(raft_job_ack(job, txn, "null", 0, 0) == RAFT_OK);
    CHECK(raft_job_ack(job, txn, "null", 0, 0) == RAFT_BAD_REQUEST);
    raft_txn_free(txn);
    raft_job_free(job);
    CHECK(raft_client_job_result(producer, "jobs", id, 0, &result) == RAFT_OK);
    CHECK(!strcmp(raft_value_json(result), "null"));
    raft_value_free(result);
    raft_string_free(id);

    CHECK(raft_client_job_put(producer, "jobs", "1", NULL, 0, NULL) == RAFT_OK);
    CHECK(raft_client_job_claim(worker, "jobs", &slow, 0, &job) == RAFT_OK);
    CHECK(raft_client_job_cancel(producer, "jobs", raft_job_id(job), true, 0, NULL) == RAFT_OK);
    CHECK(raft_job_ack(job, NULL, "1", 0, 0) == RAFT_LEASE_NOT_FOUND);
    raft_job_free(job);
    failed_jobs(producer, worker);
    CHECK(raft_client_job_claim(worker, "jobs", NULL, 5000, &job) == RAFT_NOT_FOUND && !job);
    unique.size = 3;
    CHECK(raft_client_job_put(producer, "jobs", "1", &unique, 0, &id) == RAFT_BAD_REQUEST && !id);
}

static void job_of_a_freed_client(unsigned short port)
{
    raft_claim_options slow = {.size = sizeof slow, .ttl_ms = 600000};
    raft_client *client = make_client(port);
    raft_job *job;
    CHECK(raft_client_job_put(client, "orphans", "1", NULL, 0, NULL) == RAFT_OK);
    CHECK(raft_client_job_claim(client, "orphans", &slow, 0, &job) == RAFT_OK);
    raft_client_free(client);
    CHECK(raft_job_ack(job, NULL, NULL, 0, 0) == RAFT_OK);
    raft_job_free(job);
}

/* Counts the lines; its user data is where. The node's thread logs too, so only whether there were any is read. */
static void count_line(raft_log_level level, const char *target, const char *message, void *count)
{
    if (level <= RAFT_LOG_INFO && strncmp(target, "raft_node", 9) == 0 && strstr(message, "leads term="))
        *(volatile int *)count = 1;
    if (raft_set_log_callback(NULL, NULL, 0) != RAFT_CONFLICT)
        abort();
}

int main(int argc, char **argv)
{
    volatile int led = 0;
    unsigned short port = (unsigned short)(argc > 1 ? atoi(argv[1]) : 0);
    raft_node *node = make_node(port);
    raft_client *client = make_client(port);
    raft_client *local;
    raft_value *nothing;
    CHECK(raft_node_client(node, &local) == RAFT_OK);
    CHECK(raft_abi_version() == RAFT_ABI_VERSION);
    CHECK(raft_version_number() == RAFT_VERSION_NUMBER);
    CHECK(raft_set_log_callback(count_line, NULL, 9) == RAFT_BAD_REQUEST);
    CHECK(raft_set_log_callback(count_line, (void *)&led, RAFT_LOG_INFO) == RAFT_OK);
    CHECK(raft_node_start(node) == RAFT_OK);
    writes(local, client);
    reads(local, client);
    lists(local, client);
    documents(local, client);
    conditions(local, client);
    watches(local, client);
    locks(local, client);
    jobs(local, client);
    jobs(client, local);
    job_of_a_freed_client(port);
    failures(node, local, client);
    CHECK(raft_node_stop(node, 0) == RAFT_OK);
    CHECK(raft_set_log_callback(NULL, NULL, 0) == RAFT_OK);
    CHECK(led == 1);
    CHECK(raft_client_set_text(local, "k", "v", 0, NULL) == RAFT_SHUTTING_DOWN);
    CHECK(raft_client_get(client, "k", 0, 3000, &nothing) == RAFT_UNREACHABLE && nothing == NULL);
    CHECK(raft_node_start(node) == RAFT_OK);
    CHECK(raft_client_set_text(client, "k", "v", 0, NULL) == RAFT_OK);
    CHECK(raft_client_stop(client) == RAFT_OK);
    CHECK(raft_client_set_text(client, "k", "v", 0, NULL) == RAFT_SHUTTING_DOWN);
    raft_client_free(client);
    raft_client_free(local);
    raft_node_free(node);
    puts("every call");
    return 0;
}
