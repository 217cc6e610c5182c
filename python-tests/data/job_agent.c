/* The agent of raft_harness/job_agents.py for C. */
#define _POSIX_C_SOURCE 200809L
#include <inttypes.h>
#include <string.h>

#include "../../raft-ffi/tests/check.h"

enum { MAX_FIELDS = 6, TIMEOUT_MS = 60000 };

static raft_client *client;
static raft_job *job;
static char *field[MAX_FIELDS];

static uint64_t number(size_t position) { return strtoull(field[position], NULL, 10); }

/* Each call prints its response if it returns RAFT_OK. */

static raft_status respond(raft_status status, const char *json)
{
    if (status == RAFT_OK)
        printf("{\"ok\":%s}\n", json);
    return status;
}

static raft_status respond_whether_held(raft_status status)
{
    return status == RAFT_LEASE_NOT_FOUND ? respond(RAFT_OK, "false") : respond(status, "true");
}

static raft_status put(void)
{
    raft_put_options options = {sizeof options, .delay_ms = number(3), .unique = field[4],
                                .period_ms = number(5)};
    char *id;
    raft_status status = raft_client_job_put(client, field[1], field[2], &options, 0, &id);
    if (status == RAFT_OK)
        printf("{\"ok\":\"%s\"}\n", id);
    raft_string_free(id);
    return status;
}

static raft_status claim(void)
{
    raft_claim_options options = {sizeof options, .ttl_ms = number(2), .max_attempts = number(3)};
    raft_job_free(job);
    raft_status status = raft_client_job_claim(client, field[1], &options, 0, &job);
    if (status == RAFT_OK)
        printf("{\"ok\":{\"id\":\"%s\",\"value\":%s,\"attempt\":%" PRIu64 ",\"token\":%" PRIu64 "}}\n",
               raft_job_id(job), raft_value_json(raft_job_value(job)), raft_job_attempt(job),
               raft_job_token(job));
    return status;
}

static raft_status report(void) { return respond_whether_held(raft_job_report(job, field[1], 0)); }

static raft_status ack(void)
{
    raft_txn *txn = NULL;
    if (field[2])
        CHECK(raft_txn_new(&txn) == RAFT_OK && raft_txn_increment(txn, field[2], 1) == RAFT_OK);
    raft_status status = raft_job_ack(job, txn, field[1], 0, 0);
    raft_txn_free(txn);
    return respond_whether_held(status);
}

static raft_status release(void) { return respond(raft_job_release(job, field[1], 0, 0), "null"); }

static raft_status postpone(void) { return respond(raft_job_postpone(job, 0, 0), "null"); }

static void print_field(const char *name, const raft_value *value)
{
    if (value)
        printf(",\"%s\":%s", name, raft_value_json(value));
}

static raft_status info(void)
{
    static const char *const states[] = {
        [RAFT_JOB_WAITING] = "waiting", [RAFT_JOB_DELAYED] = "delayed", [RAFT_JOB_RUNNING] = "running",
        [RAFT_JOB_FAILED] = "failed",   [RAFT_JOB_DONE] = "done",
    };
    raft_job_info *found;
    raft_status status = raft_client_job_info(client, field[1], field[2], 0, &found);
    if (status != RAFT_OK)
        return status == RAFT_NOT_FOUND ? respond(RAFT_OK, "null") : status;
    printf("{\"ok\":{\"state\":\"%s\",\"attempt\":%" PRIu64, states[found->state], found->attempt);
    print_field("value", found->value);
    print_field("progress", found->progress);
    print_field("result", found->result);
    if (found->error)
        printf(",\"error\":\"%s\"", found->error);
    puts("}}");
    raft_job_info_free(found);
    return RAFT_OK;
}

static raft_status result(void)
{
    raft_value *value;
    raft_status status = raft_client_job_result(client, field[1], field[2], 0, &value);
    respond(status, raft_value_json(value));
    raft_value_free(value);
    return status;
}

static raft_status cancel(void)
{
    bool found;
    raft_status status = raft_client_job_cancel(client, field[1], field[2], number(3), 0, &found);
    return respond(status, found ? "true" : "false");
}

static raft_status retry(void)
{
    bool found;
    raft_status status = raft_client_job_retry(client, field[1], field[2], 0, &found);
    return respond(status, found ? "true" : "false");
}

static raft_status discard(void)
{
    bool found;
    raft_status status = raft_client_job_discard(client, field[1], field[2], 0, &found);
    return respond(status, found ? "true" : "false");
}

static raft_status counts(void)
{
    uint64_t n[4];
    raft_status status = raft_client_job_counts(client, field[1], 0, &n[0], &n[1], &n[2], &n[3]);
    if (status == RAFT_OK)
        printf("{\"ok\":[%" PRIu64 ",%" PRIu64 ",%" PRIu64 ",%" PRIu64 "]}\n", n[0], n[1], n[2], n[3]);
    return status;
}

static const struct {
    const char *name;
    raft_status (*run)(void);
} CALLS[] = {
    {"put", put},         {"claim", claim},       {"report", report},   {"ack", ack},
    {"release", release}, {"postpone", postpone}, {"info", info},       {"result", result},
    {"cancel", cancel},   {"retry", retry},       {"discard", discard}, {"counts", counts},
};

static void split(char *line)
{
    for (size_t n = 0; n < MAX_FIELDS && *line; n++) {
        size_t length = strcspn(line, "\t\n");
        line[length] = '\0';
        field[n] = strcmp(line, "-") ? line : NULL;
        line += length + 1;
    }
}

int main(void)
{
    raft_client_config *config;
    CHECK(raft_client_config_new(&config) == RAFT_OK);
    CHECK(raft_client_config_set_timeout_ms(config, TIMEOUT_MS) == RAFT_OK);
    CHECK(raft_client_open(config, &client) == RAFT_OK);
    char *line = NULL;
    size_t capacity = 0;
    while (getline(&line, &capacity, stdin) > 0) {
        split(line);
        size_t n = 0;
        while (strcmp(CALLS[n].name, field[0]))
            CHECK(++n < sizeof CALLS / sizeof *CALLS);
        raft_status status = CALLS[n].run();
        const char *reason = raft_last_error_reason();
        if (status != RAFT_OK)
            printf("{\"error\":\"%s\"}\n", strncmp(reason, "job_", 4) ? raft_status_name(status) : reason);
        fflush(stdout);
    }
    return 0;
}
