/*
 * Counts words in a replicated SQLite database, which may be larger than the memory.
 *
 *   cc word_count.c $(pkg-config --cflags --libs raft sqlite3) -o word_count
 *   ./word_count node_0 12000        one of node_0, node_1 and node_2; start them all
 *   ./word_count ID PORT PEERS       a member of another cluster, such as a=127.0.0.1:7300,b=127.0.0.1:7301
 *
 * "raft" on stdin counts that word, and "?raft" shows its count. It needs SQLite 3.35 or later.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <raft.h>
#include <sqlite3.h>

typedef struct {
    sqlite3 *db;
    char *path;
} words;

/* Runs a statement with at most one parameter. Writes its value or its error to the reply. */
static bool run(sqlite3 *db, const char *sql, const char *parameter, raft_reply *reply)
{
    sqlite3_stmt *statement;
    int status = sqlite3_prepare_v2(db, sql, -1, &statement, NULL);
    if (status == SQLITE_OK && parameter)
        status = sqlite3_bind_text(statement, 1, parameter, -1, SQLITE_STATIC);
    if (status == SQLITE_OK) {
        while ((status = sqlite3_step(statement)) == SQLITE_ROW) {
            const unsigned char *value = sqlite3_column_text(statement, 0);
            raft_reply_write(reply, value, (size_t)sqlite3_column_bytes(statement, 0));
        }
    }
    if (status != SQLITE_DONE)
        raft_reply_fail(reply, sqlite3_errmsg(db));
    sqlite3_finalize(statement);
    return status == SQLITE_DONE;
}

/* Begins a transaction that lasts until the next save, and returns the mark of the last one. */
static void open_words(void *user_data, const char *folder, raft_reply *reply)
{
    words *state = user_data;
    const char *setup = "PRAGMA journal_mode = WAL; BEGIN;"
                        "CREATE TABLE IF NOT EXISTS words (word TEXT PRIMARY KEY, count INTEGER);"
                        "CREATE TABLE IF NOT EXISTS saved (id INTEGER PRIMARY KEY, mark TEXT)";
    state->path = sqlite3_mprintf("%s/words.db", folder);
    if (sqlite3_open(state->path, &state->db) || sqlite3_exec(state->db, setup, NULL, NULL, NULL))
        raft_reply_fail(reply, sqlite3_errmsg(state->db));
    else
        run(state->db, "SELECT mark FROM saved", NULL, reply);
}

/* Runs a statement in that transaction. After an I/O error, even in a query, SQLite may have ended it. */
static bool change(sqlite3 *db, const char *sql, const char *parameter, raft_reply *reply)
{
    if (!sqlite3_get_autocommit(db))
        return run(db, sql, parameter, reply);
    raft_reply_fail(reply, "SQLite has rolled back the unsaved changes");
    return false;
}

static void apply(void *user_data, const raft_command *commands, size_t count)
{
    const char *sql = "INSERT INTO words VALUES (?, 1) ON CONFLICT DO UPDATE SET count = count + 1 "
                      "RETURNING count";
    for (size_t n = 0; n < count; n++)
        if (!change(((words *)user_data)->db, sql, commands[n].data, commands[n].reply))
            return;
}

static void query(void *user_data, const void *word, size_t size, raft_reply *reply)
{
    (void)size;
    run(((words *)user_data)->db, "SELECT coalesce(max(count), 0) FROM words WHERE word = ?", word, reply);
}

/* Commits the changes together with the mark. */
static void save_words(void *user_data, const char *mark, raft_reply *reply)
{
    sqlite3 *db = ((words *)user_data)->db;
    if (change(db, "REPLACE INTO saved VALUES (1, ?)", mark, reply) && run(db, "COMMIT", NULL, reply))
        run(db, "BEGIN", NULL, reply);
}

/* Hashes the rows with FNV-1a, so that the nodes can compare them. The mark and the file's layout differ. */
static void hash_words(sqlite3 *db, raft_reply *reply)
{
    const char *sql = "SELECT count || ' ' || word FROM words ORDER BY word";
    uint64_t hash = 14695981039346656037u;
    sqlite3_stmt *rows;
    sqlite3_prepare_v2(db, sql, -1, &rows, NULL);
    int status;
    const unsigned char *row;
    while ((status = sqlite3_step(rows)) == SQLITE_ROW && (row = sqlite3_column_text(rows, 0)))
        for (int n = 0, size = sqlite3_column_bytes(rows, 0); n <= size; n++) /* with the NUL */
            hash = (hash ^ row[n]) * 1099511628211u;
    if (status == SQLITE_DONE)
        raft_reply_set_digest(reply, hash);
    else
        raft_reply_fail(reply, sqlite3_errmsg(db));
    sqlite3_finalize(rows);
}

/* Runs on another thread. Its own connection sees only the saved state, and in WAL mode blocks no command. */
static void copy_words(void *user_data, const char *folder, raft_reply *reply)
{
    sqlite3 *reader;
    char *target = sqlite3_mprintf("%s/words.db", folder);
    if (sqlite3_open_v2(((words *)user_data)->path, &reader, SQLITE_OPEN_READONLY, NULL))
        raft_reply_fail(reply, sqlite3_errmsg(reader));
    else if (run(reader, "VACUUM INTO ?", target, reply))
        hash_words(reader, reply);
    sqlite3_close(reader);
    sqlite3_free(target);
}

/* Rolls back the open transaction. */
static void close_words(void *user_data)
{
    sqlite3_close(((words *)user_data)->db);
    sqlite3_free(((words *)user_data)->path);
}

int main(int argc, char **argv)
{
    words state = {NULL, NULL};
    raft_state_machine machine = {
        .size = sizeof machine, .name = "words", .version = 1, .user_data = &state, .apply = apply,
        .query = query, .open = open_words, .save = save_words, .copy = copy_words, .close = close_words,
    };
    raft_node_config *config = NULL;
    raft_node *node = NULL;
    raft_client *client = NULL;
    if (argc < 3)
        return fprintf(stderr, "usage: word_count ID PORT [PEERS]\n"), 2;
    raft_status status = raft_node_config_new(argv[1], (uint16_t)atoi(argv[2]), &config);
    if (!status && argc > 3)
        status = raft_node_config_set(config, "peers", argv[3]);
    if (status || (status = raft_node_config_set_state_machine(config, &machine))
        || (status = raft_node_open(config, &node)) || (status = raft_node_start(node))
        || (status = raft_node_client(node, &client)))
        fprintf(stderr, "%s\n", raft_last_error_message());

    char word[100];
    while (!status && scanf("%99s", word) == 1) {
        raft_value *result;
        size_t size = strlen(word);
        if (*word == '?' ? raft_client_query(client, word + 1, size - 1, RAFT_CONSISTENCY_DEFAULT, 0, &result)
                         : raft_client_propose(client, word, size, 0, &result))
            printf("error: %s\n", raft_last_error_message());
        else
            puts(raft_value_data(result));
        fflush(stdout);
        raft_value_free(result);
    }
    raft_client_free(client);
    raft_node_free(node); /* stops it, which saves the database */
    raft_node_config_free(config);
    return status ? EXIT_FAILURE : EXIT_SUCCESS;
}
