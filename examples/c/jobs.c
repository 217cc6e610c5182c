/*
 * A job queue: a producer follows its jobs by their IDs, and a worker reports progress, returns a result, or
 * fails. They are usually separate processes, in any languages.
 *
 *   cc jobs.c $(pkg-config --cflags --libs raft) -o jobs
 *   ./jobs                            with the default cluster
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include <raft.h>

#define TRY(call) \
    do { \
        if ((call) != RAFT_OK) { \
            fprintf(stderr, "%s: %s\n", #call, raft_last_error_message()); \
            exit(EXIT_FAILURE); \
        } \
    } while (0)

static const char QUEUE[] = "printer";

static raft_job *claim(raft_client *client)
{
    raft_claim_options options = {.size = sizeof options, .max_attempts = 1};
    raft_job *job;
    TRY(raft_client_job_claim(client, QUEUE, &options, 0, &job)); /* waits for a job */
    printf("attempt %" PRIu64 " at %s\n", raft_job_attempt(job), raft_value_json(raft_job_value(job)));
    return job;
}

static void follow_a_job(raft_client *client)
{
    char *id;
    TRY(raft_client_job_put(client, QUEUE, "{\"pages\":2}", NULL, 0, &id));
    raft_job *job = claim(client);
    TRY(raft_job_report(job, "\"page 1\"", 0));

    raft_job_info *info;
    TRY(raft_client_job_info(client, QUEUE, id, 0, &info));
    if (info->state == RAFT_JOB_RUNNING && info->progress)
        printf("progress: %s\n", raft_value_data(info->progress));
    raft_job_info_free(info);

    /* The acknowledgement, the increment and the result are one write, so the pages are counted once. */
    raft_txn *txn;
    TRY(raft_txn_new(&txn));
    raft_txn_increment(txn, "pages", 2);
    TRY(raft_job_ack(job, txn, "\"in tray 1\"", 0, 0));
    raft_txn_free(txn);
    raft_job_free(job);

    raft_value *result;
    TRY(raft_client_job_result(client, QUEUE, id, 0, &result));
    printf("result: %s\n", raft_value_data(result));
    raft_value_free(result);
    raft_string_free(id);
}

static void fail_a_job(raft_client *client)
{
    char *id;
    raft_put_options options = {.size = sizeof options, .unique = "report"};
    TRY(raft_client_job_put(client, QUEUE, "{\"pages\":900}", &options, 0, &id));
    TRY(raft_client_job_put(client, QUEUE, "{\"pages\":900}", &options, 0, NULL)); /* adds no second job */
    raft_job *job = claim(client);
    TRY(raft_job_postpone(job, 100, 0)); /* uses no attempt */
    raft_job_free(job);
    job = claim(client);
    TRY(raft_job_release(job, "no paper", 0, 0));
    raft_job_free(job);

    raft_value *result;
    if (raft_client_job_result(client, QUEUE, id, 0, &result) == RAFT_CONDITION_FAILED)
        puts(raft_last_error_message());
    raft_value_free(result);
    uint64_t failed;
    TRY(raft_client_job_counts(client, QUEUE, 0, NULL, NULL, NULL, &failed));
    printf("failed jobs: %" PRIu64 "\n", failed);

    TRY(raft_client_job_retry(client, QUEUE, id, 0, NULL));
    raft_job_free(claim(client)); /* Freeing a held job fails its attempt. */
    TRY(raft_client_job_discard(client, QUEUE, id, 0, NULL));
    raft_string_free(id);
}

static void cancel_a_running_job(raft_client *client)
{
    TRY(raft_client_job_put(client, QUEUE, "{\"pages\":50}", NULL, 0, NULL));
    raft_job *job = claim(client);
    /* With the fencing token, a printer could refuse the pages of an earlier attempt. */
    if (raft_job_is_held(job))
        printf("printing with token %" PRIu64 "\n", raft_job_token(job));
    TRY(raft_client_job_cancel(client, QUEUE, raft_job_id(job), true, 0, NULL));
    if (raft_job_ack(job, NULL, NULL, 0, 0) == RAFT_LEASE_NOT_FOUND)
        puts("it was cancelled");
    raft_job_free(job);
}

int main(void)
{
    raft_client_config *config;
    raft_client *client;
    TRY(raft_client_config_new(&config));
    TRY(raft_client_open(config, &client));
    raft_client_config_free(config);
    follow_a_job(client);
    fail_a_job(client);
    cancel_a_running_job(client);
    raft_client_free(client);
    return EXIT_SUCCESS;
}
