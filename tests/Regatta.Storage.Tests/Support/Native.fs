/// Functions of RocksDB's C API that only tests need.
module Regatta.Storage.Tests.Native

open System.Runtime.InteropServices

[<DllImport("rocksdb")>]
extern void rocksdb_compact_range_cf(nativeint _db, nativeint _family, nativeint _from, unativeint _n, nativeint _to, unativeint _m)

[<DllImport("rocksdb")>]
extern nativeint rocksdb_wait_for_compact_options_create()

[<DllImport("rocksdb")>]
extern void rocksdb_wait_for_compact_options_set_wait_for_purge(nativeint _options, byte _waits)

[<DllImport("rocksdb")>]
extern void rocksdb_wait_for_compact(nativeint _db, nativeint _options, nativeint& _error)

[<DllImport("rocksdb")>]
extern void rocksdb_wait_for_compact_options_destroy(nativeint _options)

[<DllImport("rocksdb")>]
extern void rocksdb_set_perf_level(int _level)

[<DllImport("rocksdb")>]
extern nativeint rocksdb_perfcontext_create()

[<DllImport("rocksdb")>]
extern void rocksdb_perfcontext_reset(nativeint _context)

[<DllImport("rocksdb")>]
extern uint64 rocksdb_perfcontext_metric(nativeint _context, int _metric)

[<DllImport("rocksdb")>]
extern void rocksdb_perfcontext_destroy(nativeint _context)

/// The sum of these counters of RocksDB's performance context, for what the body does on this thread.
let count (metrics: int list) (body: unit -> unit) =
    rocksdb_set_perf_level 2
    let context = rocksdb_perfcontext_create ()
    rocksdb_perfcontext_reset context
    body ()
    let sum = metrics |> List.sumBy (fun metric -> rocksdb_perfcontext_metric (context, metric))
    rocksdb_perfcontext_destroy context
    rocksdb_set_perf_level 1
    int64 sum
