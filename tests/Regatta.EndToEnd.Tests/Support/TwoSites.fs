namespace Regatta.EndToEnd.Tests

open System
open System.Collections.Generic
open System.Diagnostics
open System.IO
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Tables
open Regatta.Testing.Nodes

/// The follower site's position relative to the leader site's changelog.
type Position =
    /// A node of the leader site has its next revision.
    | Follows
    /// All nodes have compacted it.
    | IsLeftBehind

/// Both sites, with a link to each node of the leader site.
type TwoSites(leaderOptions: string list) =
    static let timeout = TimeSpan.FromSeconds 120.0
    let leader = new Site(leaderOptions)
    let links = [ for node in leader.Nodes -> node.Link.Relay ]
    let follower = new Site([], upstreamOf = (fun _ -> String.concat "," [ for link in links -> link.Address ]))
    let states = HashSet<string>()

    /// As long as the leader site has one history.
    let compare () =
        match leader.CurrentTraces, follower.CurrentTraces with
        | Some leaderTraces, Some followerTraces ->
            let states = Traces.verifyFollower leaderTraces followerTraces
            Expect.isGreaterThan states 0 "states of the follower site"
            Report.record $"traces: {states} times a node of the follower site went on to a state, each time one of the leader site's"
        | _ -> ()

    member _.Leader = leader
    member _.Follower = follower
    member _.Links = links

    /// Disconnects the sites.
    member _.Disconnect() =
        for link in links do
            link.Close()

    member _.Until(position: Position) =
        task {
            let stopwatch = Stopwatch.StartNew()
            let mutable isReached = false

            while not isReached do
                let! leaderStatuses = Site.All |> List.map leader.Status |> Task.WhenAll
                let! followerStatuses = Site.All |> List.map follower.Status |> Task.WhenAll
                let next = 1UL + (followerStatuses |> Seq.choose id |> Seq.map _.Revision |> Seq.fold max 0UL)
                let has (status: TableStatus) = status.OldestRevision <= next

                isReached <-
                    match position with
                    | Follows -> leaderStatuses |> Array.exists (Option.exists has)
                    | IsLeftBehind -> leaderStatuses |> Array.forall (Option.exists (has >> not))

                if stopwatch.Elapsed > timeout then
                    leader.Fail
                        $"after {timeout} it was not so that the follower site %A{position}: its next revision is {next}, and of the leader site %A{leaderStatuses}"

                if not isReached then do! Task.Delay(Readers.retryDelay, TimeProvider.System)
        }

    /// Kills the leader site's nodes and does something with their directories.
    member _.WithLeaderSiteDown(change: string list -> unit) =
        task {
            do! leader.Kill Site.All
            leader.EndTraces()
            change (List.map leader.Data Site.All)
            do! leader.StartAll()
        }

    /// Restores the links.
    member _.Reconnect() =
        for node in leader.Nodes do
            node.Link.Relay.CutAfter None
            node.Reconnect()

    /// The snapshots of the leader site that were installed so far, on any node of the follower site. They are named after the hash of their content.
    member _.InstalledSnapshots =
        for index in Site.All do
            for table in Directory.GetDirectories(Path.Combine(follower.Data index, "tables")) do
                for state in Directory.GetDirectories table do
                    let name = string (Path.GetFileName state)
                    if name.Length > 16 && not (name.Contains '.') then states.Add $"{index} {name}" |> ignore

        states.Count

    /// The chain hash of every node of a site at a revision, as far as they still have it.
    member private _.ChainHashes(site: Site, revision: int64) =
        task {
            use client = new Client(site.Port 0, Launch.table, timeout)
            let! reply = client.HashesAt revision

            return
                [ for node in reply.Nodes do
                      if node.Error = "" then Convert.ToHexString node.ChainHash.Span ]
        }

    /// Waits until every node of the follower site has the leader site's revision. Checks that histories and data are equal, also at some
    /// of the given number of earlier revisions.
    member sites.Converge(random: Random, before: int64) =
        task {
            let! revision = leader.WaitForAgreement()
            let stopwatch = Stopwatch.StartNew()

            for index in Site.All do
                use client = new Client(follower.Port index, Launch.table, timeout)

                try
                    do! client.WaitForRevision revision
                with :? RpcException as e ->
                    follower.Fail $"node {index + 1} did not get to revision {revision}: {e.Status}"

            let! reached = follower.WaitForAgreement()
            Expect.equal reached revision "the follower site's revision"
            let! expected = leader.Clients[0].Dump()

            for index in Site.All do
                let! actual = follower.Clients[index].Dump()
                Expect.equal actual expected $"data of follower {index + 1} at revision {revision}"

            for at in revision :: List.init 5 (fun _ -> random.NextInt64(max 1L (revision - before), max 2L revision)) do
                let! followerHashes = sites.ChainHashes(follower, at)
                let! leaderHashes = sites.ChainHashes(leader, at)

                match List.distinct (followerHashes @ leaderHashes) with
                | [ _ ] when followerHashes.Length = 3 && leaderHashes.Length = 3 -> ()
                | _ -> follower.Fail $"histories at revision {at}: follower site %A{followerHashes}, leader site %A{leaderHashes}"

            return stopwatch.Elapsed
        }

    interface IDisposable with
        member _.Dispose() =
            use _ = leader
            use _ = follower
            leader.StopAll()
            follower.StopAll()
            AsyncDisposal.check compare
