//! A member that runs the [market](coracle_examples::market) of `examples/web/book.html`.

fn main() -> std::process::ExitCode {
    coracle::typed::run::<coracle_examples::market::Market>()
}
