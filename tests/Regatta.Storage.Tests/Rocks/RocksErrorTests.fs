/// Which errors of RocksDB mean that a database is damaged.
module Regatta.Storage.Tests.RocksErrorTests

open Expecto
open Regatta.Storage.Rocks

let private unreadable =
    [ "Corruption: block checksum mismatch"
      "IO error: While pread offset 0 len 53: Input/output error"
      "IO error: No such file or directory: while opening CURRENT"
      "NotFound: a column family"
      "Invalid argument: unknown comparator"
      "Not implemented: unknown compression" ]

let private others =
    [ "IO error: No space left on device"
      "IO error: While fsync: Invalid argument"
      "IO error: While fallocate: Not implemented"
      "IO error: While mkdir NotFound: Permission denied" ]

let tests =
    testList
        "the RocksDB error"
        [ for text in unreadable do
              testCase $"'{text}' means that the database is unreadable" (fun () -> Expect.isTrue (RocksError.IsUnreadable text) text)
          for text in others do
              testCase $"'{text}' does not mean that the database is unreadable" (fun () ->
                  Expect.isFalse (RocksError.IsUnreadable text) text) ]
