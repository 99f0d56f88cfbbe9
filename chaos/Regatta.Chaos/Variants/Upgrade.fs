/// A run whose nodes start with an older version, and are upgraded one by one.
module Regatta.Chaos.Upgrade

open System
open System.Collections.Generic
open System.Threading.Tasks

type Step =
    | UpgradeNode of NodeId
    /// A planned promotion of this site, and then of the first site again.
    | PromoteAndReturn of site: int

/// The versions that a node reported, and how many calls of clients it answered with each.
type NodeUpgrade = { OldVersion: string; NewVersion: string; OldAnswers: int64; NewAnswers: int64 }

/// One follower site goes before the leader site and the others after it, so each version follows the other, and hands over to it.
let steps (topology: Topology) =
    let upgrade site = List.map UpgradeNode (topology.NodesOf site)

    [ yield! upgrade 1
      yield PromoteAndReturn 1
      yield! upgrade 0
      for site in 2 .. topology.Sites - 1 do
          yield PromoteAndReturn site
          yield! upgrade site ]

/// What makes the run void. A promotion has the versions of the nodes of the former leader site, and those of its successor.
let lacks (nodes: NodeId list) (upgrades: Map<NodeId, NodeUpgrade>) (promotions: (Set<string> * Set<string>) list) =
    let oldVersions = Set [ for upgrade in upgrades.Values -> upgrade.OldVersion ]
    let newVersions = Set [ for upgrade in upgrades.Values -> upgrade.NewVersion ]

    [ for node in nodes do
          match upgrades.TryFind node with
          | None -> $"no upgrade of {NodeId.name node}"
          | Some upgrade when upgrade.OldVersion = upgrade.NewVersion -> $"only version {upgrade.OldVersion} on {NodeId.name node}"
          | Some upgrade when upgrade.OldAnswers = 0L || upgrade.NewAnswers = 0L -> $"no load on one version of {NodeId.name node}"
          | Some _ -> ()
      if not (List.contains (oldVersions, newVersions) promotions) then "no promotion from the old version to the new one"
      if not (List.contains (newVersions, oldVersions) promotions) then "no promotion from the new version to the old one" ]

/// Takes the steps. Not thread-safe.
type private Upgrader(run: RunContext, regatta: string) =
    let upgrades = Dictionary<NodeId, NodeUpgrade>()
    let promotions = List<Set<string> * Set<string>>()

    let versionOf (host: Host) =
        task {
            let! _ = host.WaitForReady()
            use client = run.Fleet.Client(host.NodeId, "", TimeSpan.FromSeconds 10.0)
            let! status = Wait.untilAnswered run.Journal $"the version of {host.Name}" (fun () -> client.Status())
            return status |> Option.map _.Version |> Option.defaultValue "unknown"
        }

    let versionsAt (site: int) = run.Fleet.Site site |> List.map versionOf |> Task.WhenAll

    let upgrade (host: Host) =
        task {
            let! before = versionOf host
            do! host.Terminate()
            let answers = run.Recorder.AnsweredBy host.NodeId
            host.UpgradeTo regatta
            let! after = versionOf host
            upgrades[host.NodeId] <- { OldVersion = before; NewVersion = after; OldAnswers = answers; NewAnswers = 0L }
            return Nemesis.finished host.Name (Injected $"from {before} to {after}")
        }

    let promoteAndReturn (site: int) (context: FaultContext) =
        task {
            let! first = versionsAt 0
            let! other = versionsAt site
            let! there = LeaderSites.promoteUntilDone context site
            // Not the fault's hold time, which the end of a table would cut short.
            do! Task.Delay(TimeSpan.FromSeconds 15.0, TimeProvider.System)
            let! back = LeaderSites.promoteUntilDone context 0
            let target = $"to the {NodeId.siteName site} site"

            if there.IsSome && back.IsSome then
                promotions.AddRange [ Set.ofArray first, Set.ofArray other; Set.ofArray other, Set.ofArray first ]
                return Nemesis.finished target (Injected $"from {first[0]} to {other[0]}, and back")
            else
                return Nemesis.finished target (NotInjected "a promotion failed")
        }

    let toNemesis (step: Step) : Nemesis =
        match step with
        | PromoteAndReturn site -> { LeaderSites.all.Head with Inject = promoteAndReturn site }
        | UpgradeNode node ->
            { Name = "upgrade-node"
              Description = "SIGTERM of a node, which then starts with the new version"
              Lane = Nodes
              SkipReason = Nemesis.needsNothing
              Inject = fun _ -> upgrade (run.Fleet.Host node) }

    member _.Steps = steps run.Fleet.Topology |> List.map toNemesis

    member _.Finish() =
        let counted =
            Map
                [ for KeyValue(node, upgrade) in upgrades ->
                      node, { upgrade with NewAnswers = run.Recorder.AnsweredBy node - upgrade.OldAnswers } ]

        for KeyValue(node, upgrade) in counted do
            run.Journal.Log
                $"{NodeId.name node}: {upgrade.OldAnswers} answers as {upgrade.OldVersion}, {upgrade.NewAnswers} as {upgrade.NewVersion}"

        Task.FromResult
            { ExtraChecks = []
              Lacks = lacks run.Fleet.Topology.AllNodes counted (List.ofSeq promotions) }

/// `previous` and `regatta` are the paths of the old program and the new one.
let variant (previous: string) (regatta: string) (length: TimeSpan) =
    let start (run: RunContext) =
        let upgrader = Upgrader(run, regatta)
        let schedule = StepSchedule(run.Recorder, upgrader.Steps, length)

        Task.FromResult
            { Variant.idle with
                TakeDueStep = schedule.TakeDueStep
                HasSteps = schedule.HasSteps
                Finish = upgrader.Finish }

    { Variant.plain with
        Configure = fun options -> { options with Regatta = previous }
        Start = start }
