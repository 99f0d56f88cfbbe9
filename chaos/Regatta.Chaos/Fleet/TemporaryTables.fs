namespace Regatta.Chaos

open System.Collections.Concurrent
open System.Threading
open Regatta.Spec

/// The expected state of a table after the last answered call.
type ExpectedTable =
    | Present of atLeast: Revision
    | Absent
    /// A call has an unknown outcome.
    | Indeterminate

/// The tables that are created and deleted during a run. Thread-safe.
type TemporaryTables() =
    let mutable counter = 0
    let expectations = ConcurrentDictionary<string, ExpectedTable>()

    member _.NextName() = $"temporary-{Interlocked.Increment &counter}"

    /// Not thread-safe: each table has one caller at a time.
    member _.Expect(name: string, expected: ExpectedTable) = expectations[name] <- expected

    /// Compares the existing tables and their revisions with the expected ones; returns an error message for each difference.
    member _.FindMismatches(tables: Map<string, Revision>) =
        [ for KeyValue(name, expected) in expectations do
              match expected, Map.tryFind name tables with
              | Present minRevision, None -> $"table {name} was created, with {minRevision} acknowledged writes, and is not there"
              | Present minRevision, Some revision when revision < minRevision ->
                  $"table {name} has revision {revision}, and {minRevision} was acknowledged"
              | Absent, Some _ -> $"table {name} was deleted, and is there"
              | (Present _ | Absent | Indeterminate), _ -> () ]
