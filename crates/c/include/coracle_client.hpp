// The client of a Coracle cluster for C++17 and later: coracle_client.h, which describes each call,
// with ownership and exceptions. docs/clients/c.md is its manual.
#ifndef CORACLE_CLIENT_HPP
#define CORACLE_CLIENT_HPP

#include <chrono>
#include <cstdint>
#include <exception>
#include <memory>
#include <optional>
#include <stdexcept>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "coracle_client.h"

namespace coracle {

// A negative time is no limit.
using Timeout = std::chrono::milliseconds;

class Error : public std::runtime_error {
public:
    explicit Error(int code) : std::runtime_error(coracle_last_error()), code_(code) {
        if (coracle_pending *pending = coracle_take_pending()) {
            pending_.reset(pending, coracle_pending_free);
        }
    }

    // A result of coracle_client.h, such as CORACLE_ANSWER_TIMEOUT.
    [[nodiscard]] int code() const noexcept { return code_; }

private:
    friend class Connection;
    int code_;
    std::shared_ptr<coracle_pending> pending_;
};

namespace detail {

// Returns false for CORACLE_NOTHING.
inline bool check(int result) {
    if (result < 0) {
        throw Error(result);
    }
    return result == CORACLE_OK;
}

inline std::vector<const char *> list(const std::vector<std::string> &texts) {
    std::vector<const char *> pointers;
    pointers.reserve(texts.size() + 1);
    for (const std::string &text : texts) {
        pointers.push_back(text.c_str());
    }
    pointers.push_back(nullptr);
    return pointers;
}

} // namespace detail

// An answer, a report or a notice. It owns its payload, and `->` leads to its other fields.
class Received {
public:
    Received() = default;
    Received(Received &&other) noexcept : fields_(std::exchange(other.fields_, {})) {}
    Received &operator=(Received other) noexcept {
        std::swap(fields_, other.fields_);
        return *this;
    }
    ~Received() { coracle_received_free(&fields_); }

    const coracle_received *operator->() const noexcept { return &fields_; }

    [[nodiscard]] std::string_view payload() const noexcept {
        return {reinterpret_cast<const char *>(fields_.payload), fields_.length};
    }

    // Whether Coracle has answered in place of a typed service.
    [[nodiscard]] bool is_refusal() const noexcept {
        return fields_.kind == CORACLE_ANSWER && payload().rfind("error: ", 0) == 0;
    }

private:
    friend class Connection;
    coracle_received fields_{};
};

// Its texts are valid until its subscription returns another event.
struct Event {
    std::uint64_t number, topic_number;
    std::int64_t time;
    std::string_view topic, payload, place;
};

// One thread at a time may use it. It may outlive its connection.
class Subscription {
public:
    std::optional<Event> next(Timeout timeout) {
        const coracle_event *event = nullptr;
        if (!detail::check(coracle_next_event(handle_.get(), timeout.count(), &event))) {
            return std::nullopt;
        }
        const std::string_view topic(event->topic, event->topic_length);
        const std::string_view payload(static_cast<const char *>(event->payload), event->length);
        const std::string_view place(event->place.text);
        return Event{event->number, event->topic_number, event->time, topic, payload, place};
    }

    [[nodiscard]] std::string place() const {
        coracle_place place{};
        detail::check(coracle_subscription_place(handle_.get(), &place));
        return place.text;
    }

    [[nodiscard]] std::uint64_t filled_count() const {
        std::uint64_t count = 0;
        detail::check(coracle_subscription_filled_count(handle_.get(), &count));
        return count;
    }

private:
    friend class Connection;
    explicit Subscription(coracle_subscription *handle)
        : handle_(handle, coracle_subscription_free) {}
    std::unique_ptr<coracle_subscription, void (*)(coracle_subscription *)> handle_;
};

// Any number of threads may use it. Its destructor closes it without waiting for answers.
class Connection {
public:
    explicit Connection(const std::string &members, const std::vector<std::string> &options = {}) {
        coracle_connection *handle = nullptr;
        detail::check(coracle_connect(members.c_str(), detail::list(options).data(), &handle));
        handle_.reset(handle);
    }

    Received request(std::string_view message) {
        return answer(coracle_request, message.data(), message.size());
    }

    Received request_once(std::string_view key, std::string_view message) {
        return answer(coracle_request_once, key.data(), key.size(), message.data(), message.size());
    }

    // Waits on for the request that has thrown `error`. After a timeout, pass the same one again.
    Received wait(const Error &error, Timeout timeout) {
        return answer(coracle_wait, error.pending_.get(), timeout.count());
    }

    Received query(std::string_view query) {
        return answer(coracle_query, query.data(), query.size());
    }

    std::uint64_t send(std::string_view message) {
        return output<std::uint64_t>(coracle_send, message.data(), message.size());
    }

    std::uint64_t send_once(std::string_view key, std::string_view message) {
        return output<std::uint64_t>(coracle_send_once, key.data(), key.size(), message.data(),
                                     message.size());
    }

    std::optional<Received> receive(Timeout timeout) {
        Received received;
        if (!detail::check(coracle_receive(get(), timeout.count(), &received.fields_))) {
            return std::nullopt;
        }
        return received;
    }

    // Without topics, it has all events.
    Subscription subscribe(const std::vector<std::string> &topics,
                           std::string_view after = "newest", const char *multicast = nullptr) {
        // A text that is too long gets no zero byte, and is refused.
        coracle_place place{};
        after.copy(place.text, sizeof place.text);
        const auto names = detail::list(topics);
        return Subscription(output<coracle_subscription *>(
            coracle_subscribe, topics.empty() ? nullptr : names.data(), &place, multicast));
    }

    // Passes each row to `on_row` as a std::string_view. Returns the place of the copy.
    template <typename OnRow>
    std::string copy(const std::vector<std::string> &tables, OnRow on_row) {
        // An exception must not pass through the library.
        std::pair<OnRow &, std::exception_ptr> state{on_row, nullptr};
        const auto call = [](void *context, const char *row, std::size_t length) noexcept {
            auto &[target, thrown] = *static_cast<decltype(state) *>(context);
            try {
                target(std::string_view(row, length));
                return 0;
            } catch (...) {
                thrown = std::current_exception();
                return 1;
            }
        };
        const auto names = detail::list(tables);
        const auto place = output<coracle_place>(coracle_read_copy, names.data(), +call, &state);
        if (state.second) {
            std::rethrow_exception(state.second);
        }
        return place.text;
    }

    void acknowledge(std::uint64_t number) { detail::check(coracle_acknowledge(get(), number)); }
    std::string report_cursor() { return output<coracle_place>(coracle_report_cursor).text; }
    Timeout key_wait() { return Timeout(output<std::uint64_t>(coracle_key_wait)); }
    void close() { detail::check(coracle_close(get())); }
    void abort() { detail::check(coracle_abort(get())); }

    // For the other functions of coracle_client.h.
    [[nodiscard]] coracle_connection *get() const noexcept { return handle_.get(); }

private:
    template <typename T, typename Function, typename... Arguments>
    T output(Function function, Arguments... arguments) {
        T value{};
        detail::check(function(get(), arguments..., &value));
        return value;
    }

    template <typename Function, typename... Arguments>
    Received answer(Function function, Arguments... arguments) {
        Received received;
        received.fields_ = output<coracle_received>(function, arguments...);
        return received;
    }

    std::unique_ptr<coracle_connection, void (*)(coracle_connection *)> handle_{nullptr,
                                                                                coracle_free};
};

} // namespace coracle

#endif
