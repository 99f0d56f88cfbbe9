/// Tests of the deadline of AppendEntries.
module Regatta.RaftLog.Tests.AppendDeadlineTests

open System
open System.Threading
open System.Threading.Tasks
open DotNext.Net.Cluster
open DotNext.Net.Cluster.Consensus.Raft
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Transport
open Regatta.RaftLog.Engines
open Regatta.Raft.DotNext
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures

/// Member 2 of three. Nothing was heard of it since the moment that a test says.
type private FakeMember() =
    let options = GroupOptions()
    let time = FakeTimeProvider()
    let mutable lastMessageAt = time.GetTimestamp()
    let mutable calls = 0
    let mutable respond: (CancellationToken -> Task<ReadOnlyMemory<byte>>) = never

    let peer =
        { new IPeer with
            member _.NodeId = 2L
            member _.IsConnected = true
            member _.Connection = null
            member _.TimeSinceLastMessage = time.GetElapsedTime lastMessageAt

            member _.CallAsync(_, _, _, token) =
                calls <- calls + 1
                respond token }

    let noMember = Func<GroupMemberProxy | null>(fun () -> null)

    let context =
        MemberContext(Unchecked.defaultof<DotNextLogAdapter>, 3, noMember, (fun () -> false), (fun () -> ()), options, time)

    let groupMember = new GroupMemberProxy(7L, 2L, peer, context)
    member _.Options = options
    member _.Calls = calls
    member _.RecordMessage() = lastMessageAt <- time.GetTimestamp()

    member _.StartResponding() =
        let reply = AppendReply(1L, HeartbeatResult.ReplicatedWithLeaderTerm, 0L)
        respond <- fun _ -> Task.FromResult(ReadOnlyMemory(RaftMessages.Encode &reply))

    /// Advances time in small steps, so that periodic checks run.
    member _.Advance(duration: TimeSpan) =
        let step = TimeSpan.FromMilliseconds 10.

        for _ in 1 .. int (duration / step) do
            time.Advance step

    member _.Heartbeat(token) = (groupMember :> IRaftClusterMember).AppendEntriesAsync<Entry, Entry array>(1L, [||], 0L, 1L, 0L, token)
    member member'.Heartbeat() = member'.Heartbeat CancellationToken.None

    interface IDisposable with
        member _.Dispose() = groupMember.Dispose()

let private expectUnavailable (heartbeat: Task<Result<ReplicationStatus>>) =
    task {
        let! ended = Task.WhenAny(heartbeat, Task.Delay(TimeSpan.FromMinutes 1., TimeProvider.System))
        Expect.equal ended heartbeat "nobody waits for it any more"
        Expect.throwsT<MemberUnavailableException> (fun () -> heartbeat.GetAwaiter().GetResult() |> ignore) "it counts as not there"
    }

let private shortDelay = TimeSpan.FromMilliseconds 10.

let tests =
    testList
        "The deadline of an AppendEntries call"
        [ taskCase "is an election timeout for a member without any sign of life"
          <| fun () ->
              task {
                  use silent = new FakeMember()
                  let heartbeat = silent.Heartbeat()
                  silent.Advance(silent.Options.MaxElectionTimeout - shortDelay)
                  Expect.isFalse heartbeat.IsCompleted "it may be about to answer"
                  silent.Advance shortDelay
                  do! expectUnavailable heartbeat
              }

          taskCase "is long enough for a slow disk if the member sends heartbeats"
          <| fun () ->
              task {
                  use slow = new FakeMember()
                  let heartbeat = slow.Heartbeat()

                  for _ in 1 .. int ((slow.Options.AppendTimeout - shortDelay) / shortDelay) do
                      slow.RecordMessage()
                      slow.Advance shortDelay

                  Expect.isFalse heartbeat.IsCompleted "it may be about to answer"
                  slow.Advance shortDelay
                  do! expectUnavailable heartbeat
              }

          taskCase "prevents further calls to an unresponsive member until it sends something"
          <| fun () ->
              task {
                  use silent = new FakeMember()
                  let first = silent.Heartbeat()
                  silent.Advance silent.Options.MaxElectionTimeout
                  do! expectUnavailable first
                  do! expectUnavailable (silent.Heartbeat())
                  Expect.equal silent.Calls 1 "its rounds would only queue"
                  silent.RecordMessage()
                  silent.StartResponding()
                  let! respond = awaitResult (silent.Heartbeat())
                  Expect.equal respond.Value.Result HeartbeatResult.ReplicatedWithLeaderTerm "it is back"
                  Expect.equal silent.Calls 2 "it was called"
              }

          taskCase "applies to each message separately, however many were sent before"
          <| fun () ->
              task {
                  use alive = new FakeMember()
                  alive.StartResponding()

                  for _ in 1..5 do
                      alive.RecordMessage()
                      let! _ = awaitResult (alive.Heartbeat())
                      alive.Advance(alive.Options.MaxElectionTimeout - shortDelay)

                  use fallingSilent = new FakeMember()
                  fallingSilent.StartResponding()
                  let! _ = awaitResult (fallingSilent.Heartbeat())
                  fallingSilent.Advance(fallingSilent.Options.MaxElectionTimeout * 3.)
                  // Idle for long: that is no silence that this message has met with.
                  fallingSilent.StartResponding()
                  let! respond = awaitResult (fallingSilent.Heartbeat())
                  Expect.equal respond.Value.Result HeartbeatResult.ReplicatedWithLeaderTerm "it is asked"
              }

          taskCase "ends when the leader steps down"
          <| fun () ->
              task {
                  use silent = new FakeMember()
                  use stop = new CancellationTokenSource()
                  let heartbeat = silent.Heartbeat stop.Token
                  stop.Cancel()
                  let! _ = Task.WhenAny(heartbeat, Task.Delay(TimeSpan.FromMinutes 1., TimeProvider.System))

                  let cancelled =
                      try
                          heartbeat.GetAwaiter().GetResult() |> ignore
                          None
                      with :? OperationCanceledException as e ->
                          Some e.CancellationToken

                  Expect.equal cancelled (Some stop.Token) "DotNext knows it by its token"
                  use again = new CancellationTokenSource()
                  let next = silent.Heartbeat again.Token
                  Expect.isFalse next.IsCompleted "the next leadership has a deadline of its own"
                  again.Cancel()
              }

          testCase "a timer that fires just after the deadline's disposal has no effect"
          <| fun () ->
              let time = LateTimers()
              let peer = Unchecked.defaultof<IPeer>
              let deadline = new AppendDeadline(peer, GroupOptions(), time)
              deadline.Begin(CancellationToken.None) |> ignore
              deadline.TryStopForReuse() |> ignore
              deadline.Dispose()
              time.FireAll() ]
