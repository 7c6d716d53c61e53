//! Has the linker redirect a function of RocksDB to `src/os/rocksdb_threads.rs`.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-link-arg-bins=-Wl,--wrap=rocksdb_delete_file_in_range_cf");
}
