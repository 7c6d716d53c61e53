//! RocksDB's options for the database, its column families and its table files.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, LogLevel, LruCacheOptions,
    Options,
};

use crate::storage::database::family::Family;

/// The sizes of a table file and of the first level, in units of the log's memtables. A compaction of new tables reads
/// the whole first level too, whatever its own limit, and the volume must have room for the copy.
const TABLE_BUFFERS: u64 = 1;
const LEVEL_BUFFERS: u64 = 4;
/// Memtables of the small families.
pub(super) const SMALL_BUFFER_BYTES: usize = 4 << 20;
/// All memtables together: bounds memory whatever the number of shards, since shards share them.
const ALL_BUFFERS_BYTES: usize = 128 << 20;
/// Open table files: a node's database has few, and each costs a descriptor.
pub(super) const MAX_OPEN_FILES: i32 = 256;
/// Background flushes and compactions at a time: they must not crowd out the nodes' own work.
const BACKGROUND_JOBS: i32 = 2;
/// Table files are handed to the device in such pieces while they are written, so that a sync of
/// the journal never waits for a whole file.
const WRITEBACK_BYTES: u64 = 1 << 20;
/// RocksDB's own log files, and the size of each: for diagnosis only.
const INFO_LOGS: usize = 4;
const INFO_LOG_BYTES: usize = 4 << 20;
/// RocksDB's list of its tables grows with every snapshot, and starts over at this size. Its default is 1 GiB.
const MANIFEST_BYTES: usize = 2 << 20;
/// The block cache has four shards, and keeps no block that is larger than one. Tables of earlier releases have an index
/// of one block, which can take megabytes. RocksDB's default would make shards of 512 KiB.
const CACHE_SHARD_BITS: i32 = 2;

pub(super) fn block_cache(bytes: usize) -> Cache {
    let mut options = LruCacheOptions::default();
    options.set_capacity(bytes);
    options.set_num_shard_bits(CACHE_SHARD_BITS);
    Cache::new_lru_cache_opts(&options)
}

pub(super) fn database_options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_atomic_flush(true);
    options.set_db_write_buffer_size(ALL_BUFFERS_BYTES);
    options.set_max_open_files(MAX_OPEN_FILES);
    options.set_max_background_jobs(BACKGROUND_JOBS);
    options.set_bytes_per_sync(WRITEBACK_BYTES);
    options.set_avoid_unnecessary_blocking_io(true);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(INFO_LOGS);
    options.set_max_log_file_size(INFO_LOG_BYTES);
    options.set_max_manifest_file_size(MANIFEST_BYTES);
    options
}

pub(super) fn family_options(family: Family, log_buffer: usize, cache: &Cache) -> Options {
    let mut table = table_format();
    if family == Family::Snapshot {
        // Chunks are read once, at a start or to be sent. They would fill the cache on a node that has no room left.
        table.disable_cache();
    } else {
        table.set_block_cache(cache);
        table.set_cache_index_and_filter_blocks(true);
    }
    let mut options = table_file_options();
    options.set_block_based_table_factory(&table);
    if matches!(family, Family::Log | Family::Place) {
        // Their tables often hold only a deleted range, and overlap no other. RocksDB would move them down a level unread,
        // and keep one for each flush. It cannot move a table to a level with another compression.
        options.set_compression_per_level(&[DBCompressionType::None, DBCompressionType::Lz4]);
    }
    options.set_target_file_size_base(TABLE_BUFFERS * log_buffer as u64);
    // A compaction needs as much free space as it reads, and has to fit below the mark of a nearly full disk.
    options.set_max_compaction_bytes(LEVEL_BUFFERS * log_buffer as u64);
    options.set_max_bytes_for_level_base(LEVEL_BUFFERS * log_buffer as u64);
    options.set_write_buffer_size(match family {
        Family::Log | Family::Place => log_buffer / 2,
        Family::Vote | Family::Snapshot | Family::Meta | Family::Body => {
            SMALL_BUFFER_BYTES.min(log_buffer)
        }
    });
    options
}

pub(super) fn table_file_options() -> Options {
    let mut options = Options::default();
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_block_based_table_factory(&table_format());
    options
}

/// The index is partitioned, so that a lookup which misses the cache reads 4 KiB of it, and not all of it. Trimming
/// makes thousands of them.
fn table_format() -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table
}

#[cfg(test)]
mod tests {
    use rocksdb::{DB, WaitForCompactOptions, WriteBatch, WriteOptions};

    use super::*;

    const CACHE_BYTES: usize = 32 << 20;

    /// The bytes that a cold cache holds after one key was read from a table of 24 MiB.
    fn cached_by_a_lookup(configure: impl FnOnce(&Cache) -> Options) -> usize {
        let (dir, mut cache) = (tempfile::tempdir().unwrap(), block_cache(CACHE_BYTES));
        let mut options = configure(&cache);
        options.create_if_missing(true);
        let db = DB::open(&options, dir.path()).unwrap();
        let mut unlogged = WriteOptions::default();
        unlogged.disable_wal(true);
        for key in 0..6_000_u64 {
            db.put_opt(key.to_be_bytes(), [7; 4_096], &unlogged)
                .unwrap();
        }
        db.flush().unwrap();
        cache.set_capacity(0);
        cache.set_capacity(CACHE_BYTES);
        assert!(db.get(3_000_u64.to_be_bytes()).unwrap().is_some());
        cache.get_usage()
    }

    #[test]
    fn tables_of_deleted_places_do_not_pile_up() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = family_options(Family::Place, 32 << 20, &block_cache(CACHE_BYTES));
        options.create_if_missing(true);
        let db = DB::open(&options, dir.path()).unwrap();
        for purge in 0..20_u64 {
            let mut batch = WriteBatch::default();
            batch.delete_range((purge * 10).to_be_bytes(), (purge * 10 + 9).to_be_bytes());
            db.write(batch).unwrap();
            db.flush().unwrap();
            db.wait_for_compact(&WaitForCompactOptions::default())
                .unwrap();
            let tables = db.live_files().unwrap().len();
            assert!(tables <= 4, "{tables} tables after purge {purge}");
        }
    }

    #[test]
    fn a_lookup_reads_only_a_part_of_a_large_index() {
        let partitioned = cached_by_a_lookup(|cache| family_options(Family::Log, 32 << 20, cache));
        let whole = cached_by_a_lookup(|cache| {
            let (mut options, mut table) = (Options::default(), BlockBasedOptions::default());
            table.set_block_cache(cache);
            table.set_cache_index_and_filter_blocks(true);
            options.set_block_based_table_factory(&table);
            options
        });
        assert!(partitioned * 3 < whole, "{partitioned} of {whole} bytes");
    }
}
