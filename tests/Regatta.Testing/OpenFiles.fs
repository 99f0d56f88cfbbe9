/// Files that a running node may have open. On Windows, the methods of `File` refuse them.
module Regatta.Testing.OpenFiles

open System
open System.IO

let read (path: string) = File.Open(path, FileMode.Open, FileAccess.Read, FileShare.ReadWrite ||| FileShare.Delete)

let lines (path: string) =
    seq {
        use reader = new StreamReader(read path)

        while not reader.EndOfStream do
            yield nonNull (reader.ReadLine())
    }

/// RocksDB's lock is an empty file, which Windows lets nobody else open.
let copy (source: string) (target: string) =
    use content = if Path.GetFileName source = "LOCK" then Stream.Null else read source
    use copied = File.Open(target, FileMode.CreateNew)
    content.CopyTo copied

/// Cleans up after a test. Windows keeps files that are still open, and that error must not replace the test's outcome.
let deleteDirectory (path: string) =
    try
        Directory.Delete(path, true)
    with
    | :? IOException
    | :? UnauthorizedAccessException when OperatingSystem.IsWindows() -> ()
