/// What clients ask of a group.
module Regatta.Tables.Tests.GroupCalls

open System
open System.Text
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.RaftLog
open Regatta.Tables
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures

let bytes (text: string) = ReadOnlyMemory(Encoding.UTF8.GetBytes text)

let propose (group: ITableGroup) (key: string) (value: string) =
    awaitResult (group.ProposeAsync(PutCommand(bytes key, bytes value, false), CancellationToken.None).AsTask())

/// On a busy machine a leader can lose its place at any time. Then it is written again, as a client would do it with a value of which it does not matter how often it is written.
let rec put (group: ITableGroup) (key: string) (value: string) =
    task {
        let! outcome = propose group key value

        match outcome.Result, outcome.Failure with
        | null, GroupFailure.Unknown -> return! put group key value
        | null, failure -> return failtestf "put %s: %O %s" key failure (string outcome.Reason)
        | result, _ -> return result.Revision
    }

let get (group: ITableGroup) (key: string) =
    let read = group.Reader.Get((bytes key).Span, true)
    if read.Found then Some(Encoding.UTF8.GetString read.Value.Span, read.Header.ModRevision) else None

/// Whether a barrier comes within half a second.
let barrierOrTimeout (group: ITableGroup) =
    task {
        use limit = new CancellationTokenSource(TimeSpan.FromSeconds 0.5)
        let! outcome = group.ReadBarrierAsync(limit.Token).AsTask()
        return outcome.Succeeded
    }

let barrier (group: ITableGroup) = awaitResult (group.ReadBarrierAsync(CancellationToken.None).AsTask())

type Regatta.Tables.Hosting.GroupHost with
    /// One pass of maintenance over all groups, without the timer.
    member host.MaintainAsync() : Task =
        task {
            for group in host.GroupsOnDisk do
                do! host.Maintenance.MaintainAsync group
        }
