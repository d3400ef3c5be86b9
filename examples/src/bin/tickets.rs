//! A member that runs the [ticket shop](coracle_examples::tickets).

fn main() -> std::process::ExitCode {
    coracle::typed::run::<coracle_examples::tickets::Shop>()
}
