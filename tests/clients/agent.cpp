// The agent in C++. agents.py describes the lines that it takes.

#include <algorithm>
#include <array>
#include <cassert>
#include <coracle_client.hpp>
#include <format>
#include <future>
#include <iostream>
#include <map>
#include <ranges>
#include <thread>

using namespace std::chrono_literals;
using Words = std::vector<std::string>;

namespace {

constexpr auto patience = 60s;
constexpr long in_flight = 2'000;
constexpr std::string_view small = R"({"amount":1})";

std::string add(long amount) { return std::format(R"({{"amount":{},"recipient":1}})", amount); }

// The first field of each message is the one that counts.
long first(std::string_view json) {
    return std::stol(std::string(json.substr(json.find(':') + 1)));
}

std::string count_of(const coracle::Received &answer) {
    return answer.is_refusal() ? "Refused" : std::to_string(first(answer.payload()));
}

template <typename T> T expect(std::optional<T> value) {
    if (!value) {
        throw std::runtime_error("nothing has arrived");
    }
    return std::move(*value);
}

class Agent {
public:
    std::string attempt(const Words &words) try {
        return run(words);
    } catch (const coracle::Error &error) {
        static const std::map<int, std::string> names{{CORACLE_INVALID_ARGUMENT, "InvalidArgument"},
                                                      {CORACLE_ANSWER_TIMEOUT, "AnswerTimeout"},
                                                      {CORACLE_CLOSED, "Closed"},
                                                      {CORACLE_OTHER_HISTORY, "OtherHistory"}};
        if (error.code() == CORACLE_ANSWER_TIMEOUT) {
            timeout = std::make_unique<coracle::Error>(error);
        }
        return names.contains(error.code()) ? names.at(error.code()) : error.what();
    }

private:
    std::string run(const Words &words) {
        const std::string &name = words[0];
        if (name == "connect") {
            cluster = nullptr;
            cluster = std::make_unique<coracle::Connection>(words[1],
                                                            Words(words.begin() + 2, words.end()));
        } else if (name == "add") {
            const std::string command = add(std::stol(words[2]));
            return count_of(words[1] == "-" ? cluster->request(command)
                                            : cluster->request_once(words[1], command));
        } else if (name == "wait") {
            return count_of(cluster->wait(*timeout, patience));
        } else if (name == "count") {
            return count_of(cluster->query("null"));
        } else if (name == "key-wait") {
            return std::to_string(cluster->key_wait().count());
        } else if (name == "report") {
            coracle::Received received;
            while (received->kind != CORACLE_REPORT) {
                received = expect(cluster->receive(patience));
            }
            return std::format("{} {}", first(received.payload()), cluster->report_cursor());
        } else if (name == "subscribe") {
            events =
                std::make_unique<coracle::Subscription>(cluster->subscribe({"added"}, words[1]));
        } else if (name == "event") {
            const coracle::Event event = expect(events->next(patience));
            const auto topic = events->filled_count() == 0 ? event.topic : "filled";
            return std::format("{} {} {}", first(event.payload), topic, events->place());
        } else if (name == "copy") {
            int rows = 0;
            const std::string place = cluster->copy({words[1]}, [&](std::string_view) { rows++; });
            return std::format("{} {}", rows, place);
        } else if (name == "flood") {
            return flood(std::stol(words[1]));
        } else if (name == "abort-calls") {
            return abort_calls();
        } else if (name == "pipeline") {
            pipeline(std::stol(words[1]));
        } else if (name == "round-trips") {
            return round_trips(std::stoul(words[1]));
        } else {
            assert(name == "close");
            cluster->close();
        }
        return "ok";
    }

    std::string flood(long count) {
        coracle::Subscription subscription = cluster->subscribe({"added"});
        long sent = 0, answers = 0, reports = 0, seen = 0;
        while (std::min(answers, reports) < count) {
            while (sent < std::min(count, std::min(answers, reports) + in_flight)) {
                sent++;
                cluster->send_once(std::to_string(sent), add(sent));
            }
            const coracle::Received received = expect(cluster->receive(patience));
            if (received->kind == CORACLE_ANSWER || received->kind == CORACLE_REPORT) {
                const long expected = ++(received->kind == CORACLE_ANSWER ? answers : reports);
                assert(first(received.payload()) == expected);
            } else {
                assert(received->kind == CORACLE_NEW_LEADER ||
                       received->kind == CORACLE_NEW_SESSION);
            }
            for (; seen < answers; seen++) {
                const long amount = first(expect(subscription.next(patience)).payload);
                assert(amount == seen + 1);
            }
        }
        return std::format("{} {} {}", answers, reports, seen);
    }

    std::string abort_calls() {
        const auto begin = [this](const Words &words) {
            return std::async(std::launch::async, [this, words] { return attempt(words); });
        };
        std::array calls{begin({"add", "-", "1"}), begin({"count"}), begin({"report"}),
                         begin({"event"})};
        std::this_thread::sleep_for(500ms);
        cluster->abort();
        return std::format("{} {} {} {}", calls[0].get(), calls[1].get(), calls[2].get(),
                           calls[3].get());
    }

    // A full window makes `send` wait, so the answers do not have to be taken one by one.
    void pipeline(long count) {
        for (long sent = 0, answered = 0; answered < count;) {
            for (const long end = std::min(count, sent + in_flight); sent < end; sent++) {
                cluster->send(small);
            }
            while (const auto received = cluster->receive(sent == count ? 1ms : 0ms)) {
                answered += (*received)->kind == CORACLE_ANSWER ? 1 : 0;
            }
        }
    }

    std::string round_trips(std::size_t count) {
        std::vector<std::chrono::nanoseconds> times(count);
        for (auto &time : times) {
            const auto began = std::chrono::steady_clock::now();
            cluster->request(small);
            time = std::chrono::steady_clock::now() - began;
        }
        std::ranges::sort(times);
        return std::to_string(times[count / 2].count());
    }

    std::unique_ptr<coracle::Connection> cluster;
    std::unique_ptr<coracle::Subscription> events;
    std::unique_ptr<coracle::Error> timeout;
};

} // namespace

int main() try {
    Agent agent;
    for (std::string line; std::getline(std::cin, line);) {
        const auto words = line | std::views::split(' ') | std::ranges::to<Words>();
        std::cout << agent.attempt(words) << '\n' << std::flush;
    }
} catch (const std::exception &error) {
    std::cerr << error.what() << '\n';
    return 1;
}
