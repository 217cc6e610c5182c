/*
 * Every 10 ms, adds AMOUNT to a replicated sum, alternating between its own node and a client. It prints
 * each new sum, and exits at the end of stdin. Start `./event_loop 1 node_0 12000`, and two more like it
 * within a minute.
 */
#define _POSIX_C_SOURCE 200809L
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/timerfd.h>
#include <unistd.h>
#include <raft.h>

#define TIMEOUT_MS 60000

static void snapshot(void *sum, raft_reply *reply)
{
    char text[32];
    raft_reply_write(reply, text, (size_t)snprintf(text, sizeof text, "%lld", *(long long *)sum));
}

static void restore(void *sum, const void *text, size_t size, raft_reply *reply)
{
    if (size == 0 || sscanf(text, "%lld", (long long *)sum) != 1)
        raft_reply_fail(reply, "the snapshot is no number");
}

static void query(void *sum, const void *request, size_t size, raft_reply *reply)
{
    (void)request, (void)size;
    snapshot(sum, reply);
}

static void apply(void *sum, const raft_command *commands, size_t count)
{
    for (size_t n = 0; n < count; n++) {
        *(long long *)sum += atoll(commands[n].data);
        snapshot(sum, commands[n].reply);
    }
}

int main(int argc, char **argv)
{
    static long long sum;
    raft_state_machine machine = {.size = sizeof machine, .name = "sum", .version = 1, .user_data = &sum,
                                  .apply = apply, .query = query, .snapshot = snapshot, .restore = restore};
    raft_node_config *config;
    raft_client_config *client_config;
    raft_node *node;
    raft_client *local, *client;
    raft_queue *queues[2];
    if (argc < 4)
        return fprintf(stderr, "usage: event_loop AMOUNT ID PORT [PEERS]\n"), 2;
    if (raft_node_config_new(argv[2], (uint16_t)atoi(argv[3]), &config)
        || (argc > 4 && raft_node_config_set(config, "peers", argv[4]))
        || raft_node_config_set(config, "request_timeout", "60000")
        || raft_node_config_set_state_machine(config, &machine) || raft_node_open(config, &node)
        || raft_node_start(node) || raft_node_client(node, &local) || raft_client_queue(local, &queues[0])
        || raft_client_config_new(&client_config)
        || raft_client_config_set_timeout_ms(client_config, TIMEOUT_MS)
        || raft_client_open(client_config, &client) || raft_client_queue(client, &queues[1]))
        return fprintf(stderr, "%s\n", raft_last_error_message()), 1;

    int timer = timerfd_create(CLOCK_MONOTONIC, 0);
    timerfd_settime(timer, 0, &(struct itimerspec){{0, 10000000}, {0, 10000000}}, NULL);
    struct pollfd ready[] = {{STDIN_FILENO, POLLIN, 0}, {timer, POLLIN, 0},
                             {raft_queue_fd(queues[0]), POLLIN, 0}, {raft_queue_fd(queues[1]), POLLIN, 0}};
    for (uint64_t ticks, turn = 0; poll(ready, 4, -1) > 0 && !ready[0].revents; fflush(stdout)) {
        if (ready[1].revents && read(timer, &ticks, sizeof ticks) > 0
            && raft_queue_propose(queues[turn++ % 2], "sum", argv[1], strlen(argv[1]), NULL))
            printf("refused: %s\n", raft_last_error_message());
        raft_event event = {.size = sizeof event};
        while (raft_queue_next(queues[0], &event) || raft_queue_next(queues[1], &event)) {
            puts(event.status ? raft_last_error_message() : raft_value_data(event.value));
            raft_value_free(event.value);
        }
    }
    raft_queue_free(queues[0]);
    raft_queue_free(queues[1]);
    raft_client_free(client);
    raft_client_free(local);
    raft_node_free(node);
    raft_client_config_free(client_config);
    raft_node_config_free(config);
}
