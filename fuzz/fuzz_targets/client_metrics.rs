#![no_main]
libfuzzer_sys::fuzz_target!(|data: &[u8]| dohle_fuzzing::client_metrics::run(data));
