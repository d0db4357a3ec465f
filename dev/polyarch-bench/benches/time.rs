//! Measures the time of each case: `cargo bench -p polyarch-bench --features criterion`. A part of a name selects
//! cases.

use criterion::Criterion;
use polyarch_bench::CASES;

fn main() {
    let mut criterion = Criterion::default().without_plots().configure_from_args();
    for case in CASES {
        let mut run = (case.prepare)();
        criterion.bench_function(case.name, |bencher| bencher.iter(&mut run));
    }
    criterion.final_summary();
}
