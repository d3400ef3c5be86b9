/*
 * A client of a Coracle cluster. It follows the leader, replaces lost sessions, and has each
 * message executed exactly once. docs/clients/c.md is its manual.
 *
 * Any number of threads may use a connection at the same time. A forked child process must open
 * its own connection. No function keeps a pointer that the caller has passed. The threads of the
 * library take none of the program's signals.
 */
#ifndef CORACLE_CLIENT_H
#define CORACLE_CLIENT_H

#include <stddef.h>
#include <stdint.h>

#define CORACLE_VERSION_MAJOR 0
#define CORACLE_VERSION_MINOR 1
#define CORACLE_VERSION_PATCH 0

#ifdef __cplusplus
extern "C" {
#endif

/* Results. Errors are negative, and coracle_last_error describes them. Later versions may add
 * errors. */
enum {
    CORACLE_OK = 0,
    /* Nothing arrived in time, or a callback has ended coracle_read_copy. */
    CORACLE_NOTHING = 1,
    /* The connection cannot continue, or the library has a bug. */
    CORACLE_FAILED = -1,
    /* A pointer is NULL, the members or an option are invalid, or coracle_request was called with
     * numbered=false. */
    CORACLE_INVALID_ARGUMENT = -2,
    CORACLE_CONNECT_TIMEOUT = -3,
    /* The secret is missing or wrong. */
    CORACLE_REJECTED = -4,
    /* The service does not use numbered messages: connect with numbered=false. */
    CORACLE_SERVICE_NOT_NUMBERED = -5,
    /* The message was not sent. */
    CORACLE_MESSAGE_TOO_LONG = -6,
    /* The message was not sent, so it is safe to send it again. */
    CORACLE_SEND_TIMEOUT = -7,
    /* The connection keeps sending the message. A new request would be executed too: see
     * coracle_take_pending. */
    CORACLE_ANSWER_TIMEOUT = -8,
    /* The service has forgotten the client: the message may or may not have been executed. */
    CORACLE_FORGOTTEN = -9,
    CORACLE_CLOSED = -10,
    /* The service answers no queries, or has refused this one. */
    CORACLE_QUERY_REFUSED = -11,
    /* It is safe to repeat the query. */
    CORACLE_QUERY_TIMEOUT = -12,
    /* The message was executed, but its answer is too long to be sent. */
    CORACLE_ANSWER_TOO_LONG = -13,
    /* The next events of the feed are no longer kept. */
    CORACLE_TOO_LATE = -14,
    /* This history never had the event of this place, or the report of this cursor: the cluster
     * was restored, or is another one. */
    CORACLE_OTHER_HISTORY = -15,
    /* The service has ended this connection, because the client was silent. Connect again. */
    CORACLE_DISCONNECTED = -16,
    /* No member has this copy of tables any more. Discard its rows, and begin a new one. */
    CORACLE_COPY_LOST = -17
};

/* Values of coracle_received.kind, each with the fields that it sets. Skip unknown kinds. */
enum {
    /* number, payload: the answer to a message. */
    CORACLE_ANSWER = 1,
    /* timestamp, payload: any other message of the service. */
    CORACLE_MESSAGE = 2,
    /* leader_member_id: an election has taken place. Messages without numbers may be lost. */
    CORACLE_NEW_LEADER = 3,
    /* session_id: a lost session was replaced. Messages without numbers may be lost. */
    CORACLE_NEW_SESSION = 4,
    /* number: this message gets no answer, as with CORACLE_FORGOTTEN. */
    CORACLE_UNANSWERED = 5,
    /* count: so many messages and events were dropped, because 16 MiB of them were not received. */
    CORACLE_DROPPED = 6,
    /* number, payload: the next report for the option `recipient`. By default the next
     * coracle_receive or coracle_close of the same thread acknowledges it. */
    CORACLE_REPORT = 7,
    /* count, number: the service has discarded so many reports, the last one with this number. */
    CORACLE_REPORTS_LOST = 8,
    /* number, count: this message was executed, but its answer of so many bytes is too long. */
    CORACLE_TOO_LONG_ANSWER = 9
};

typedef struct coracle_connection coracle_connection;
typedef struct coracle_pending coracle_pending;
typedef struct coracle_subscription coracle_subscription;

/* Fields that the kind does not set are zero. Pass it to coracle_received_free after use. */
typedef struct coracle_received {
    int32_t kind;
    int32_t leader_member_id;
    /* The number that coracle_send gave the message, or that of a report. */
    uint64_t number;
    /* The cluster's time, by default in milliseconds since 1970. */
    int64_t timestamp;
    int64_t session_id;
    uint64_t count;
    /* `length` bytes, and then a zero byte that `length` does not count. */
    uint8_t *payload;
    size_t length;
} coracle_received;

/*
 * Connects to "host1,host2,host3", "host1:9002,..." or "0=host1:9002,...". Sets *connection, to
 * NULL after an error.
 *
 * `options` is NULL, or an array of "name=value" that ends with NULL, such as
 * {"secret_file=/etc/orders.secret", "timeout=5s", NULL}.
 */
int coracle_connect(const char *members, const char *const *options,
                    coracle_connection **connection);

/* Sends a message, and waits for its answer. After an error, *answer is all zeros. */
int coracle_request(coracle_connection *connection, const void *message, size_t length,
                    coracle_received *answer);

/*
 * The same with an idempotency key of 1 to 255 bytes: if any client with this principal has sent
 * the key before, the answer is the earlier one. So it is safe to repeat after any error.
 */
int coracle_request_once(coracle_connection *connection, const void *key, size_t key_length,
                         const void *message, size_t length, coracle_received *answer);

/* After the answer "error: keys full": how long it takes until there is room for a new key. */
int coracle_key_wait(coracle_connection *connection, uint64_t *wait_ms);

/*
 * After coracle_request has returned CORACLE_ANSWER_TIMEOUT, and until the next error of this
 * thread: takes that request, for coracle_wait and then coracle_pending_free. Otherwise NULL.
 */
coracle_pending *coracle_take_pending(void);

/*
 * Waits on for the answer of the same execution, with a negative timeout without a limit. It can be
 * called again after CORACLE_ANSWER_TIMEOUT. No other thread may use `pending` meanwhile.
 */
int coracle_wait(coracle_connection *connection, coracle_pending *pending, int64_t timeout_ms,
                 coracle_received *answer);

/* Frees a request. If it has no answer yet, its message is still executed. */
void coracle_pending_free(coracle_pending *pending);

/* Reads the service's state without a message in the log. After an error, *answer is all zeros. */
int coracle_query(coracle_connection *connection, const void *query, size_t length,
                  coracle_received *answer);

/* Where a consumer is in a feed: the place of an event, its number, "oldest" or "newest". */
typedef struct coracle_place {
    char text[32];
} coracle_place;

/* An event of the service. No zero byte ends its payload or its topic. */
typedef struct coracle_event {
    uint64_t number;
    int64_t time;
    const void *payload;
    size_t length;
    coracle_place place;
    /* Only a subscription shows the topic. The events of a public one count from 1. */
    const char *topic;
    size_t topic_length;
    uint64_t topic_number;
} coracle_event;

/*
 * Passes the next events after *place to `on_event`, and moves *place past each for which it
 * returns 0. Any other value ends the call. The callback must not use *place, nor keep the event.
 * If there is no event within 150 ms, returns CORACLE_NOTHING.
 */
int coracle_read_feed(coracle_connection *connection, coracle_place *place,
                      int (*on_event)(void *context, const coracle_event *event), void *context);

/*
 * Passes all rows of some tables to `on_row`, each as a JSON object with "table", "key" and
 * "value", and no zero byte. Then sets *place, from where to follow the feed. `tables` ends with
 * NULL, and "topic:NAME" stands for the rows of a topic. Unless `on_row` returns 0, the call ends.
 */
int coracle_read_copy(coracle_connection *connection, const char *const *tables,
                      int (*on_row)(void *context, const char *row, size_t length), void *context,
                      coracle_place *place);

/*
 * Has the events of some topics pushed, each once and in order. `topics` ends with NULL, or is NULL
 * for all events. Without `after`, they begin with the next one. `multicast` is NULL, or a group
 * such as "239.1.1.1:40456". One thread at a time may use the subscription.
 */
int coracle_subscribe(coracle_connection *connection, const char *const *topics,
                      const coracle_place *after, const char *multicast,
                      coracle_subscription **subscription);

/* Waits for an event, with a negative timeout without a limit. It is valid until the next one. */
int coracle_next_event(coracle_subscription *subscription, int64_t timeout_ms,
                       const coracle_event **event);

/* Writes the place after all returned events. It also moves past those of other topics. */
int coracle_subscription_place(coracle_subscription *subscription, coracle_place *place);

/* Writes how many events were read from the feed, because multicast has not delivered them. */
int coracle_subscription_filled_count(coracle_subscription *subscription, uint64_t *count);

/* Ends a subscription, before or after its connection. */
void coracle_subscription_free(coracle_subscription *subscription);

/* Sends a message, whose answer arrives through coracle_receive. `number` may be NULL. */
int coracle_send(coracle_connection *connection, const void *message, size_t length,
                 uint64_t *number);

/* The same with a key, as in coracle_request_once. */
int coracle_send_once(coracle_connection *connection, const void *key, size_t key_length,
                      const void *message, size_t length, uint64_t *number);

/*
 * Waits for the next answer to coracle_send, other message or event. With a negative timeout it
 * waits without a limit. Unless the result is CORACLE_OK, *received is all zeros.
 */
int coracle_receive(coracle_connection *connection, int64_t timeout_ms, coracle_received *received);

/* Acknowledges all reports up to the one with this number: for auto_acknowledge=false. */
int coracle_acknowledge(coracle_connection *connection, uint64_t number);

/* Writes the cursor after the last report that coracle_receive has returned: for reports_after. */
int coracle_report_cursor(coracle_connection *connection, coracle_place *cursor);

/* Frees the payload, and sets all fields to zero. The caller must not have changed the fields. */
void coracle_received_free(coracle_received *received);

/* The longest message that can be sent, in bytes. */
size_t coracle_longest_message(coracle_connection *connection);

/*
 * The id of the cluster's log; 0 if the leader has named none. If it differs from that of an
 * earlier session, the history has branched or begun anew, and answered messages may be lost.
 */
uint64_t coracle_log_id(coracle_connection *connection);

/*
 * Waits for missing answers, and closes the connection even if the result is an error. Calls of
 * other threads then return CORACLE_CLOSED. The caller must still call coracle_free.
 */
int coracle_close(coracle_connection *connection);

/* The same, but neither waits for answers nor acknowledges a report. */
int coracle_abort(coracle_connection *connection);

/* Closes the connection without waiting for answers, and frees it. No other thread may use it. */
void coracle_free(coracle_connection *connection);

/* Describes the last error of this thread. The text is valid until this thread's next error. */
const char *coracle_last_error(void);

#ifdef __cplusplus
}
#endif

#endif
