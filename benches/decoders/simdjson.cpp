// simdjson dom|ondemand EVENTS: prints how many readings match, and the time per document.
// Only the DOM parser validates the values that are not read.
#include <chrono>
#include <cstdio>
#include <simdjson.h>

template <typename Parser, typename Stream> void measure(const simdjson::padded_string &text, Stream stream) {
    Parser parser;
    long documents = 0, matches = 0;
    auto began = std::chrono::steady_clock::now();
    for (auto document : stream(parser, text)) {
        int64_t ts = document["ts"];
        std::string_view sensor = document["sensor_id"];
        double temperature = document["temperature"];
        matches += temperature > 50.0 && sensor != "s0007" && ts > 0;
        documents++;
    }
    std::chrono::duration<double, std::nano> time = std::chrono::steady_clock::now() - began;
    std::printf("%ld outputs; %.1f decoding\n", matches, time.count() / documents);
}

int main(int, char **arguments) {
    using namespace simdjson;
    const size_t batch = 256 << 10;
    padded_string text = padded_string::load(arguments[2]);
    if (std::string_view(arguments[1]) == "dom") {
        measure<dom::parser>(text, [](auto &parser, auto &text) -> dom::document_stream {
            parser.threaded = false;
            return parser.parse_many(text, batch);
        });
    } else {
        measure<ondemand::parser>(text, [](auto &parser, auto &text) -> ondemand::document_stream {
            parser.threaded = false;
            return parser.iterate_many(text, batch);
        });
    }
}
