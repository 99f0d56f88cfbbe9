/// Faults that restore older copies of data directories.
module Regatta.Chaos.Copies

open System
open System.IO
open System.Threading.Tasks
open Regatta.Testing.Nodes

let private copy (source: string) (target: string) = Machine.runOrFail "cp" [ "-a"; source; target ] |> ignore

/// Copies the directories of stopped nodes; returns the function that restores them.
let private backUp (context: FaultContext) (hosts: Host list) =
    let copies =
        hosts |> List.map (fun host -> host, context.Fleet.TempPath $"copy-{context.Journal.Clock.Now}-{host.NodeId.Node}")

    for host, path in copies do
        copy host.DataDirectory path

    fun () ->
        for host, path in copies do
            host.Wipe()
            copy path host.DataDirectory
            Directory.Delete(path, true)

let private waitForReady (hosts: Host list) =
    task {
        let! all = hosts |> List.map _.WaitForReady() |> Task.WhenAll
        return Array.forall id all
    }

let private terminate (hosts: Host list) =
    task {
        let! _ = hosts |> List.map _.Terminate() |> Task.WhenAll
        ()
    }

/// The restored directory lacks writes that the node has acknowledged. The other nodes have them.
let private restoreOne (context: FaultContext) =
    task {
        let! host = Nemesis.pickReadyHost context
        let site = context.Fleet.Site host.NodeId.Site
        do! host.Terminate()
        let restore = backUp context [ host ]
        let! _ = host.WaitForReady()

        return
            { Target = host.Name
              HoldTime = Nemesis.randomDuration context.Rng 1.0 5.0
              Heal =
                fun () ->
                    task {
                        let! _ = waitForReady site
                        do! host.Kill()
                        restore ()
                        let! isReady = host.WaitForReady()
                        return Injected(if isReady then "it came back by itself" else "it did not come back")
                    } }
    }

/// Whether all nodes have the same content at one revision. A node that is still replacing its state does not serve the table, and is waited for.
let private hashesMatch (context: FaultContext) (hosts: Host list) =
    task {
        use client = context.Fleet.Client(hosts.Head.NodeId, context.Table, TimeSpan.FromSeconds 60.0)

        let! distinct =
            Wait.until context.Journal $"hashes of all nodes of the {NodeId.siteName hosts.Head.NodeId.Site} site" (fun () ->
                task {
                    let! reply = client.Hashes()
                    let isComplete = reply.Nodes.Count = hosts.Length && reply.Nodes |> Seq.forall (fun node -> node.Error = "")

                    return
                        if isComplete then
                            Some(reply.Nodes |> Seq.distinctBy (fun node -> node.Hash, node.ChainHash) |> Seq.length)
                        else
                            None
                })

        return distinct = Some 1
    }

/// A majority accepts writes on older copies, and then meets a node with newer data. At a follower site this loses nothing, because the
/// leader site has everything.
let private restoreMajority (context: FaultContext) =
    task {
        let number = Nemesis.pick context.Rng context.Fleet.Topology.Followers
        let site = context.Fleet.Site number
        let! _ = waitForReady site
        do! terminate site
        let newer = Nemesis.pick context.Rng site
        let older = site |> List.except [ newer ]
        let restore = backUp context older
        let! _ = waitForReady site

        return
            { Target = $"the {NodeId.siteName number} site"
              HoldTime = Nemesis.randomDuration context.Rng 2.0 6.0
              Heal =
                fun () ->
                    task {
                        do! terminate site
                        restore ()
                        // The specification does not cover restored copies of disks, so traces are not checked.
                        context.Fleet.PauseTraces number
                        let! _ = waitForReady older
                        let! isReady = waitForReady site
                        let! isEqual = hashesMatch context site

                        if not isEqual then
                            context.Journal.AddFinding
                                $"the nodes of the {NodeId.siteName number} site differ after older copies were put back on a majority"

                        // From here on the site has a new history, so its traces can be checked again.
                        do! terminate site

                        for host in site do
                            host.Wipe()

                        context.Fleet.BeginTraces number
                        let! _ = waitForReady site
                        return Injected(if isReady && isEqual then "all nodes ended equal" else "they did not end equal")
                    } }
    }

let private fault name description skipReason inject =
    { Name = name
      Description = description
      Lane = Nodes
      SkipReason = skipReason
      Inject = inject }

let all =
    [ fault "restored-disk" "an older copy of a node's data directory is restored" Nemesis.needsThreeNodes restoreOne
      fault
          "restored-majority"
          "older copies are restored on a majority of a follower site's nodes, which then meet a node with newer data"
          (fun fleet -> Nemesis.needsThreeNodes fleet |> Option.orElse (Nemesis.needsFollowers fleet))
          restoreMajority ]
