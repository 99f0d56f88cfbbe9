namespace Regatta.Simulator.Liveness

open System.Text.Json
open System.Text.RegularExpressions
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Simulator
open Regatta.Testing.Simulation

/// Checks G13. The probes tell which nodes are broken, and `status` and /readyz must agree with them.
/// `healthy`: the nodes that G12 covers. `since`: no fault has begun or ended after this time.
type HealthChecks(fleet: Fleet, core: HealthyCore, healthy: Node list, probes: Probes, since: float) =
    static let destructive = Regex "--force|site recover|table adopt|site forget"

    let journal = fleet.Journal
    let alwaysFails (attempts: Attempt seq) = attempts |> Seq.forall (fun attempt -> attempt.Answer.Began < since || attempt.Problem.IsSome)
    let isBroken node = alwaysFails (probes.Writes node) || alwaysFails (probes.Reads node)
    let answers (node: Node) = node.IsServing && not node.IsPaused
    let isReady (node: Node) = answers node && node.NotReadyReasons.Count = 0
    let nodes = List.ofSeq fleet.Nodes

    let broken =
        nodes
        |> List.filter (fun node -> isBroken node && not (isReady node && journal.Exemptions.Covers([ ThinLink ], probes.HealthOf node)))

    let describe (node: Node) = $"{node.Name} %0A{fleet.Faults.Of node}"

    /// What a finding about the node must mention. With several faults in a site, any of them may be named.
    let causeOf (node: Node) =
        match List.ofSeq (Seq.collect fleet.Faults.Of node.Site.Nodes) with
        | _ when not (answers node) -> "answer"
        | [ HungDisk | HungTables ] -> "disk"
        | [ Drops(Peers, _) ] -> "answer|majority"
        | [ Drops(OtherSites, _) | Rejects OtherSites ] -> "cut off|leader site|witness"
        | _ -> ""

    /// Runs `status` with all endpoints of a site, this node's first.
    let checkStatus (asked: Node) : Task =
        task {
            let nodes = asked :: List.except [ asked ] (List.ofSeq asked.Site.Nodes)
            let endpoints = nodes |> List.map (fun node -> $"http://{node.Endpoint}") |> String.concat ","
            let! outcome = fleet.Run(asked.Site, $"status -o json --endpoints {endpoints}")
            let fail check (text: string) = journal.Fail(check, $"status at {describe asked} {text}")

            if outcome.Output = "" then
                fail "G13 status" $"fails: {outcome.Errors}"
            else
                let problems =
                    [ for problem in JsonElement.Parse(outcome.Output).GetProperty("problems").EnumerateArray() do
                          let field (name: string) = problem.GetProperty(name).ToString()
                          {| Site = field "site"; Message = field "message"; Command = field "command" |} ]

                let isHealthy = List.contains asked healthy
                let mustKnow (node: Node) = node = asked || (isHealthy && (asked.Site = node.Site || asked.Site = core.Leader))

                for node in List.filter mustKnow broken do
                    let messages = problems |> List.filter (_.Site >> (=) node.Site.Name) |> List.map _.Message
                    let naming = messages |> List.filter (fun message -> Regex.IsMatch(message, $@"\bnodes? (\d+, )*{node.Id}\b"))

                    if outcome.Code = 0 then
                        fail "G13 status" $"says healthy, but {describe node} is broken"
                    elif List.contains node.Site core.Sites then
                        if naming.IsEmpty then
                            fail "G13 node" $"does not name {describe node}: %0A{messages}"
                        elif not (naming |> List.exists (fun message -> Regex.IsMatch(message, causeOf node))) then
                            fail "G13 cause" $"gives no cause for {describe node}: %0A{naming}"

                for problem in problems do
                    if List.contains asked.Site core.Sites && destructive.IsMatch(problem.Message + problem.Command) then
                        fail "G13 advice" $"advises `{problem.Command}`: {problem.Message}"
        }

    let checkReadiness (site: Site) =
        for node in site.Nodes do
            if List.contains node healthy && not (isReady node) then
                journal.Fail("G13 not ready", $"{node.Name} is healthy, but says: {Seq.head node.NotReadyReasons}")

            if List.contains site core.Sites && List.contains node broken && isReady node && not (Seq.forall isBroken site.Nodes) then
                journal.Fail("G13 ready", $"{describe node} is broken and ready, although a peer works")

        // A node without a Raft leader is not ready for that reason, which is older than G13.
        let keepsLeader (node: Node) =
            let losesIt fault =
                match fault with
                | Drops((Peers | NextPeer), _)
                | HungDisk -> site.Nodes.Count > 1
                | _ -> false

            answers node
            && fleet.Table(node, Layout.permanentTable).IsSome
            && not (node.IsCutFromLeader || List.exists losesIt (fleet.Faults.Of node))

        let readers = site.Nodes |> Seq.filter keepsLeader |> List.ofSeq

        if 2 * readers.Length > site.Nodes.Count then
            if Seq.forall isBroken site.Nodes then journal.Reach "site is cut off"

            if not (Seq.exists isReady site.Nodes) then
                journal.Fail("G13 last node", $"no node of {site.Name} is ready: {Seq.head readers.Head.NotReadyReasons}")

    member _.CheckReadiness() = List.iter checkReadiness fleet.Sites

    /// Asks each broken node, and a healthy node of each site.
    member _.CheckStatus() =
        if not broken.IsEmpty then journal.Reach "broken node"
        let others = healthy |> List.randomShuffleWith fleet.World.Scheduler.Random |> List.distinctBy _.Site
        Task.WhenAll(List.filter answers broken @ others |> List.map checkStatus)
