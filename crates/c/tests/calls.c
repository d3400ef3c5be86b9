/* Calls an echo service, rightly and wrongly. Its argument is the list of members. */

#include <coracle_client.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define CHECK(condition)                                                                        \
    do {                                                                                        \
        if (!(condition)) {                                                                     \
            fprintf(stderr, "line %d: %s; %s\n", __LINE__, #condition, coracle_last_error());   \
            exit(1);                                                                            \
        }                                                                                       \
    } while (0)

static void check_invalid_connects(const char *members) {
    const char *unknown[] = {"colour=red", NULL}, *without_value[] = {"window", NULL};
    coracle_connection *cluster;
    CHECK(coracle_connect(NULL, NULL, &cluster) == CORACLE_INVALID_ARGUMENT && cluster == NULL);
    CHECK(coracle_connect("\xff", NULL, &cluster) == CORACLE_INVALID_ARGUMENT);
    CHECK(coracle_connect(members, NULL, NULL) == CORACLE_INVALID_ARGUMENT);
    CHECK(coracle_connect(members, without_value, &cluster) == CORACLE_INVALID_ARGUMENT);
    CHECK(coracle_connect(members, unknown, &cluster) == CORACLE_INVALID_ARGUMENT);
    CHECK(strstr(coracle_last_error(), "colour=...: unknown option") != NULL);
}

static void check_invalid_calls(coracle_connection *cluster) {
    coracle_received received;
    CHECK(coracle_send(NULL, "a", 1, NULL) == CORACLE_INVALID_ARGUMENT);
    CHECK(coracle_send(cluster, NULL, 1, NULL) == CORACLE_INVALID_ARGUMENT);
    CHECK(coracle_send(cluster, "a", (size_t)-1, NULL) == CORACLE_INVALID_ARGUMENT);
    size_t too_long = coracle_longest_message(cluster) + 1;
    void *zeros = calloc(too_long, 1);
    CHECK(coracle_send(cluster, zeros, too_long, NULL) == CORACLE_MESSAGE_TOO_LONG);
    free(zeros);
    CHECK(coracle_request(cluster, "a", 1, NULL) == CORACLE_INVALID_ARGUMENT);
    CHECK(coracle_receive(cluster, 0, &received) == CORACLE_NOTHING && received.payload == NULL);
    CHECK(coracle_longest_message(cluster) > 0 && coracle_longest_message(NULL) == 0);
    CHECK(coracle_acknowledge(cluster, 1) == CORACLE_INVALID_ARGUMENT);
    CHECK(coracle_log_id(cluster) != 0 && coracle_log_id(NULL) == 0);
    CHECK(coracle_send_once(cluster, NULL, 0, "a", 1, NULL) == CORACLE_INVALID_ARGUMENT);
    CHECK(coracle_send_once(cluster, "k", 1, "a", 1, NULL) == CORACLE_INVALID_ARGUMENT);
    CHECK(strstr(coracle_last_error(), "knows no idempotency keys") != NULL);
    coracle_subscription *subscription;
    const char *none[] = {NULL};
    CHECK(coracle_subscribe(cluster, none, NULL, NULL, &subscription) == CORACLE_INVALID_ARGUMENT);
    CHECK(subscription == NULL && coracle_next_event(NULL, 0, NULL) == CORACLE_INVALID_ARGUMENT);
    coracle_received_free(&received);
    coracle_received_free(NULL);
    coracle_free(NULL);
}

/* Sends messages until one times out. */
static void check_late_answer(const char *members) {
    const char *impatient[] = {"timeout=0s", NULL};
    coracle_connection *cluster;
    coracle_received answer;
    coracle_place cursor;
    CHECK(coracle_connect(members, impatient, &cluster) == CORACLE_OK);
    while (coracle_request(cluster, "late", 4, &answer) == CORACLE_OK) {
        coracle_received_free(&answer);
    }
    coracle_pending *pending = coracle_take_pending();
    CHECK(pending != NULL && coracle_take_pending() == NULL);
    CHECK(coracle_wait(cluster, pending, 60000, &answer) == CORACLE_OK);
    CHECK(strcmp((const char *)answer.payload, "late") == 0);
    CHECK(coracle_report_cursor(cluster, &cursor) == CORACLE_OK && strcmp(cursor.text, "0") == 0);
    coracle_received_free(&answer);
    coracle_pending_free(pending);
    coracle_free(cluster);
}

int main(int argc, char **argv) {
    coracle_connection *cluster;
    coracle_received answer;
    CHECK(argc == 2);
    check_invalid_connects(argv[1]);
    CHECK(coracle_connect(argv[1], NULL, &cluster) == CORACLE_OK);
    check_invalid_calls(cluster);

    check_late_answer(argv[1]);
    CHECK(coracle_request(cluster, NULL, 0, &answer) == CORACLE_OK);
    CHECK(answer.length == 0 && answer.payload[0] == 0);
    coracle_received_free(&answer);

    CHECK(coracle_query(cluster, "state", 5, &answer) == CORACLE_OK);
    CHECK(strcmp((const char *)answer.payload, "state") == 0);
    coracle_received_free(&answer);

    CHECK(coracle_close(cluster) == CORACLE_OK);
    CHECK(coracle_send(cluster, "a", 1, NULL) == CORACLE_CLOSED);
    coracle_free(cluster);
    return 0;
}
