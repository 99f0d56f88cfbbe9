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
    static let patience = TimeSpan.FromSeconds 120.0
    let leader = new Site(leaderOptions)
    let links = [ for node in leader.Nodes -> node.Link.Relay ]
    let follower = new Site([], upstreamOf = (fun _ -> String.concat "," [ for link in links -> link.Address ]))
    let states = HashSet<string>()

    /// As long as the leader site has one history.
    let compare () =
        match leader.Traced, follower.Traced with
        | Some theirs, Some ours ->
            let states = Traces.verifyFollower theirs ours
            Expect.isGreaterThan states 0 "states of the follower site"
            Report.fact $"traces: {states} times a node of the follower site went on to a state, each time one of the leader site's"
        | _ -> ()

    member _.Leader = leader
    member _.Follower = follower
    member _.Links = links

    /// Disconnects the sites.
    member _.Part() =
        for link in links do
            link.Close()

    member _.Until(position: Position) =
        task {
            let since = Stopwatch.StartNew()
            let mutable there = false

            while not there do
                let! theirs = Site.All |> List.map leader.Status |> Task.WhenAll
                let! ours = Site.All |> List.map follower.Status |> Task.WhenAll
                let next = 1UL + (ours |> Seq.choose id |> Seq.map _.Revision |> Seq.fold max 0UL)
                let has (status: TableStatus) = status.OldestRevision <= next

                there <-
                    match position with
                    | Follows -> theirs |> Array.exists (Option.exists has)
                    | IsLeftBehind -> theirs |> Array.forall (Option.exists (has >> not))

                if since.Elapsed > patience then
                    leader.Fail
                        $"after {patience} it was not so that the follower site %A{position}: its next revision is {next}, and of the leader site %A{theirs}"

                if not there then do! Task.Delay(Readers.pause, TimeProvider.System)
        }

    /// Kills the leader site's nodes and does something with their directories.
    member _.Leaderless(change: string list -> unit) =
        task {
            do! leader.Kill Site.All
            leader.EndTraces()
            change (List.map leader.Data Site.All)
            do! leader.StartAll()
        }

    /// Restores the links.
    member _.Join() =
        for node in leader.Nodes do
            node.Link.Relay.CutAfter None
            node.Reconnect()

    /// The snapshots of the leader site that were installed so far, on any node of the follower site. They are named after the hash of their content.
    member _.States =
        for index in Site.All do
            for table in Directory.GetDirectories(Path.Combine(follower.Data index, "tables")) do
                for state in Directory.GetDirectories table do
                    let name = string (Path.GetFileName state)
                    if name.Length > 16 && not (name.Contains '.') then states.Add $"{index} {name}" |> ignore

        states.Count

    /// The chain hash of every node of a site at a revision, as far as they still have it.
    member private _.Chains(site: Site, revision: int64) =
        task {
            use client = new Client(site.Port 0, Launch.table, patience)
            let! reply = client.HashesAt revision

            return
                [ for node in reply.Nodes do
                      if node.Error = "" then Convert.ToHexString node.ChainHash.Span ]
        }

    /// Waits until every node of the follower site has the leader site's revision. Checks that histories and data are equal, also at some
    /// of the given number of earlier revisions.
    member sites.Converge(draw: Random, before: int64) =
        task {
            let! revision = leader.Agree()
            let since = Stopwatch.StartNew()

            for index in Site.All do
                use client = new Client(follower.Port index, Launch.table, patience)

                try
                    do! client.Await revision
                with :? RpcException as e ->
                    follower.Fail $"node {index + 1} did not get to revision {revision}: {e.Status}"

            let! reached = follower.Agree()
            Expect.equal reached revision "the follower site's revision"
            let! expected = leader.Clients[0].Dump()

            for index in Site.All do
                let! found = follower.Clients[index].Dump()
                Expect.equal found expected $"data of follower {index + 1} at revision {revision}"

            for at in revision :: List.init 5 (fun _ -> draw.NextInt64(max 1L (revision - before), max 2L revision)) do
                let! ours = sites.Chains(follower, at)
                let! theirs = sites.Chains(leader, at)

                match List.distinct (ours @ theirs) with
                | [ _ ] when ours.Length = 3 && theirs.Length = 3 -> ()
                | _ -> follower.Fail $"histories at revision {at}: follower site %A{ours}, leader site %A{theirs}"

            return since.Elapsed
        }

    interface IDisposable with
        member _.Dispose() =
            use _ = leader
            use _ = follower
            leader.End()
            follower.End()
            AsyncDisposal.check compare
