//! A member that runs the [payments ledger](coracle_examples::payments).

fn main() -> std::process::ExitCode {
    coracle::typed::run::<coracle_examples::payments::Ledger>()
}
