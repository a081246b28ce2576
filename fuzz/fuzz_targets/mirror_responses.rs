#![no_main]
libfuzzer_sys::fuzz_target!(|data: &[u8]| dohle_fuzzing::mirror_responses::run(data));
