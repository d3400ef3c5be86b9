#include <coracle_client.hpp>
#include <iostream>

int main(int argc, char **argv) try {
    coracle::Connection cluster(argc > 1 ? argv[1] : "localhost", {"timeout=5s"});
    std::cout << cluster.request(R"({"amount":5})").payload() << '\n';
    cluster.close();
} catch (const std::exception &error) {
    std::cerr << error.what() << '\n';
    return 1;
}
