namespace Regatta.Simulator

open System
open System.Collections.Generic
open Regatta.Chaos.Operators
open Regatta.Core
open Regatta.Protocol.Replication
open Regatta.Replication
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Groups
open Regatta.Testing.Simulation.Networking

/// One recovery at one node. Its events are written after the run, when all of this is known.
type private Attempt(cause: string, began: NodeView option) =
    member _.Cause = cause

    /// Whether it can have chosen this epoch.
    member _.IsNew(epoch: SiteEpoch) =
        began |> Option.exists (fun view -> epoch.IsForced && epoch.Site = view.Site && epoch <> view.Applied)

    member val Epoch: SiteEpoch option = None with get, set
    member val Record: Commit option = None with get, set

/// What the recorder has seen of one process.
type private Observed(probe: RecoveryProbe, histories: RecoveryHistories) =
    member _.Probe = probe
    member val Status = RecoveryStatus("AskingSites", "Idle", "") with get, set
    member val Latest = SiteEpoch() with get, set
    member val IsCopy = probe.IsCopy with get, set
    member val Attempt = Attempt("None", None) with get, set
    member val Survey = RecoverySurvey(probe.Node, histories)
    /// The content of the last event of each subject, so that repetitions can be left out.
    member val Last = Dictionary<string, string>()

/// Records the events of tla/SiteRecoveryTrace, for the table that always exists. The trace ends when that table is replaced.
///
/// It observes during the run and writes afterwards. Only then is it known which proposals took effect, and which writes matter.
type RecoveryTrace(fleet: Fleet, oracle: Oracle, emit: string -> unit) =
    let world, lineage = fleet.World, oracle.Lineage
    let founders = fleet.Sites |> List.map _.Id
    let histories = RecoveryHistories founders.Head
    let events = RecoveryEvents(histories, emit)
    let steps = List<unit -> unit>()
    let processes = Dictionary<Node, Observed>()
    let disks = Dictionary<Site, Guid * obj>()
    let proposals = Dictionary<TableCommand, Commit -> unit>(HashIdentity.Reference)
    /// The cause of each record, and the view of the node that has proposed it.
    let records = Dictionary<Commit, string * NodeView>()
    let firstChild = Dictionary<Commit, Commit>()
    let appliedIndex = Dictionary<Site * int64, int64>()
    let dismissing, adopting = HashSet<Site>(), HashSet<Site>()
    let mutable table: Regatta.Tables.GroupSpec option = None
    let mutable highestEpoch = 0L
    let mutable hasEnded = false

    let later (step: unit -> unit) = if not hasEnded then steps.Add step
    let isModelled (node: Node) = List.contains node.Site fleet.Sites
    let living (node: Node) = processes.TryFind node |> Option.filter (fun one -> not one.Probe.HasDied)
    let nodeAt (machine: Scheduling.Machine) = processes.Keys |> Seq.tryFind (fun node -> node.Machine = machine)
    let isOfTable (groupId: int64) = table |> Option.exists (fun spec -> spec.GroupId = groupId)

    let viewOf (node: Node) =
        let find name groupId = node.StateOf groupId |> Option.ofNullable |> Option.bind (fun state -> lineage.Find(name, state))

        { Node = node
          Site = node.Site.Id
          IsAlone = node.Site.Nodes.Count = 1
          Catalogue = find Catalogue.name 1L
          Table = table |> Option.bind (fun spec -> find spec.Name spec.GroupId)
          Latest = living node |> Option.fold (fun _ one -> one.Probe.LatestEpoch) (SiteEpoch())
          Now = RevisionClock.RevisionAt(node.Machine.GetUtcNow())
          Seconds = fleet.Journal.Seconds }

    let withState (view: NodeView) (name: string) (state: AppliedState) =
        let commit = lineage.Find(name, state)
        if name = Catalogue.name then { view with Catalogue = commit } else { view with Table = commit }

    let nowOf (view: NodeView) = $"now |-> {histories.Revision view.Now}"
    let fieldsOf (status: RecoveryStatus) = [ $"block |-> \"{status.StartupBlock}\""; $"phase |-> \"{status.Phase}\"" ]

    /// The action by which a node gets changes now.
    let pullOf (node: Node) =
        match processes.TryFind node with
        | Some one when one.Status.Phase.EndsWith "CatchUp" -> Some "CatchUp"
        | _ -> Some "Replicate"

    /// Writes an event, unless the last one of its subject had the same content and the node has learned no epoch or marker since.
    let writeIfNew (one: Observed) (subject: string) (content: string) (view: NodeView) (write: unit -> unit) =
        let markers history = histories.HistoryOf history |> List.filter histories.IsMarker |> histories.Changes
        let key = $"{content} {markers view.Catalogue} {markers view.Table} {view.Latest}"

        if one.Last.TryFind subject <> Some key then
            one.Last[subject] <- key
            write ()

    /// Returns what writes an event at a node, as that node is now.
    let writerAt (view: NodeView) =
        let pull = pullOf view.Node

        fun (action: string) (kind: string) (fields: string list) ->
            events.Update(view, pull)
            events.Write(view, action, kind, fields)

    let lossOf (probe: RecoveryProbe) (formerId: Guid) =
        if probe.RecoveredFrom.HasValue && formerId <> probe.Node.Site.Id then "rebuild"
        elif probe.IsCopy then "copy"
        elif formerId = probe.Node.Site.Id then "old-disks"
        else "new follower site"

    let recordStart (one: Observed) (write: string -> string -> string list -> unit) =
        let probe, site, view = one.Probe, one.Probe.Node.Site, viewOf one.Probe.Node

        let formerId, formerDisks =
            disks.TryFind site |> Option.defaultValue (founders[List.findIndex ((=) site) fleet.Sites], probe.Disks)

        disks[site] <- (site.Id, probe.Disks)

        if formerId <> site.Id || not (obj.ReferenceEquals(formerDisks, probe.Disks)) then
            let loss, recoveredFrom = lossOf probe formerId, Option.ofNullable probe.RecoveredFrom
            appliedIndex.Keys |> Seq.filter (fst >> (=) site) |> List.ofSeq |> List.iter (fun key -> appliedIndex[key] <- 0L)
            Option.iter histories.Choose view.Table
            let epochs () = recoveredFrom |> Option.fold (fun _ epoch -> histories.Epoch epoch) ""
            later (fun () -> events.LoseData(view, formerId, loss, [ $"recoveredFrom |-> {{{epochs ()}}}" ]))

        // A majority answers for a site, and one node says little about it.
        let single =
            [ for other in fleet.Sites do
                  if view.IsAlone && other.Nodes.Count = 1 then other.Id ]

        later (fun () -> write "Crash" "" [ $"peers |-> {histories.Sites(List.filter one.Survey.Asks single)}" ])

    let started (probe: RecoveryProbe) =
        histories.AddSite probe.Node.Site.Id
        // The last process may have pulled in another phase.
        let write = writerAt { viewOf probe.Node with Latest = SiteEpoch() }
        processes[probe.Node] <- Observed(probe, histories)
        if isModelled probe.Node then recordStart processes[probe.Node] write

    let recordSurvey (one: Observed) (view: NodeView) (inputs: StartupInputs) (other: Guid, nodes: SurveyedNode seq) =
        for kind, fields in Option.toList (one.Survey.TakeEvent(view, inputs, other, List.ofSeq nodes)) do
            let write = writerAt view
            later (fun () -> write "Survey" kind (fields ()))

    let recordStartupCheck (one: Observed) (inputs: StartupInputs) (status: RecoveryStatus) =
        let view = viewOf one.Probe.Node
        let write, bySite = writerAt view, inputs.Nodes |> Seq.groupBy _.Site |> List.ofSeq
        bySite |> List.iter (recordSurvey one view inputs)

        let outcome =
            if status.Phase <> "Idle" then status.Cause
            elif status.StartupBlock = "None" then "ready"
            else status.StartupBlock

        let fields () =
            [ $"peers |-> {histories.Sites(List.map fst bySite)}"
              $"hasTimedOut |-> {Tla.bool inputs.HasTimedOut}"
              $"hasLiveLeaderSite |-> {Tla.bool inputs.HasLiveLeaderSite}"
              $"isEnteringOwnEpoch |-> {Tla.bool inputs.IsEnteringOwnEpoch}" ]
            @ fieldsOf status

        let reliesOnPeer = inputs.HasPeerFacts || (inputs.IsCopy && not one.IsCopy)
        let action = if inputs.HasCallerFacts || (reliesOnPeer && not view.IsAlone) then "FollowPeer" else "StartupChecked"
        // A recovery that fails is begun again.
        let content =
            if status.Phase = "Idle" then $"{outcome} {inputs.HasTimedOut} {one.Survey.EventCount}" else string view.Seconds

        later (fun () -> writeIfNew one "startup" content view (fun () -> write action outcome (fields ())))

    let choose (attempt: Attempt) (epoch: SiteEpoch) =
        attempt.Epoch <- Some epoch
        highestEpoch <- max highestEpoch epoch.Number

    let recordChoice (attempt: Attempt) (view: NodeView) (hasVotes: bool) =
        let write, used = writerAt view, highestEpoch

        let fields (epoch: SiteEpoch) =
            let highest = histories.EpochNumber(SiteEpoch(used, Guid.Empty, Guid.Empty))
            [ $"epoch |-> {histories.Epoch epoch}"; $"used |-> {highest}"; $"witnesses |-> {Tla.bool hasVotes}"; nowOf view ]

        later (fun () -> attempt.Epoch |> Option.iter (fun epoch -> write "ChooseEpoch" attempt.Cause (fields epoch)))

    let recordPhase (one: Observed) (status: RecoveryStatus) =
        let view, attempt, before = viewOf one.Probe.Node, one.Attempt, one.Status
        let write, isDismissing = writerAt view, dismissing.Contains view.Node.Site
        let needsVotes = one.Probe.HasWitnesses && (not isDismissing || status.Phase = "ReserveLease")
        let fields = $"witnesses |-> {Tla.bool needsVotes}" :: fieldsOf status
        let record () = $"""record |-> {{{attempt.Record |> Option.fold (fun _ commit -> histories.Change commit) ""}}}"""
        let isLast = before.Phase = "Announce" || (before.Phase = "CommitFloors" && status.StartupBlock = "None")

        later (fun () ->
            match before.Phase with
            | "Idle" -> write "Requested" status.Cause fields
            | phase when status.Phase = "Idle" && not isLast -> write "Abort" phase fields
            | "RequestVotes" -> write "RequestVotes" "" fields
            | "CommitEpoch"
            | "CommitFloors" -> write "EndCommit" "" (record () :: fields)
            | phase -> write "CompletePhase" phase fields)

        if status.Phase = "RequestVotes" then recordChoice attempt view true

    let poll (probe: RecoveryProbe) =
        let inputs, hasStepped = probe.TakeStartupCheck(), probe.TakeStep()
        let one = processes[probe.Node]

        if (hasStepped || not (isNull inputs)) && isModelled probe.Node then
            let status, view, pull = probe.Status, viewOf probe.Node, pullOf probe.Node
            if view.Latest <> one.Latest && view.Latest.CompareTo view.Applied > 0 then later (fun () -> events.Update(view, pull))
            one.Latest <- view.Latest

            let isBlockedAgain = one.Status.StartupBlock = "None" && status.StartupBlock <> "None"

            if isBlockedAgain || (probe.IsCopy && not one.IsCopy) then
                let write = writerAt view
                one.IsCopy <- true
                if isBlockedAgain then one.Status <- RecoveryStatus("AskingSites", one.Status.Phase, one.Status.Cause)
                later (fun () -> write "HandoverChecked" "" [])

            // The next startup check can follow a failure within the same piece of work.
            if not (isNull inputs) && one.Status.Phase <> "Idle" then
                let failed = RecoveryStatus(one.Status.StartupBlock, "Idle", one.Status.Cause)
                recordPhase one failed
                one.Status <- failed

            if one.Status.Phase = "Idle" then one.Attempt <- Attempt(status.Cause, Some view)

            match inputs with
            | NonNull inputs when one.Status.StartupBlock <> "None" -> recordStartupCheck one inputs status
            | _ when status.Phase <> one.Status.Phase -> recordPhase one status
            | _ -> ()

            one.Status <- status

        if one.IsCopy && not probe.IsCopy && isModelled probe.Node then
            let write = writerAt (viewOf probe.Node)
            one.IsCopy <- false
            later (fun () -> write "ForgetCopy" "" [])

    /// Checks a proposal in the view of its node, if it has taken effect.
    let recordProposal (one: Observed) (command: TableCommand) =
        let view, attempt, status = viewOf one.Probe.Node, one.Attempt, one.Status
        let write, result = writerAt view, ref None
        let isChoice = status.Phase = "CommitEpoch" && attempt.Epoch.IsNone

        match command with
        | :? ReplicatedBatch as batch when isChoice && batch.Commands.Length > 1 ->
            match batch.Commands[0] with
            | :? EpochCommand as first when attempt.IsNew first.Epoch ->
                recordChoice attempt view false
                choose attempt first.Epoch
            | _ -> ()
        | _ -> ()

        proposals[command] <-
            fun commit ->
                result.Value <- Some commit

                if histories.IsRecord commit then
                    attempt.Record <- Some commit
                    records[commit] <- (attempt.Cause, view)

        let check (commit: Commit) =
            let change () = [ $"change |-> {histories.Change commit}"; nowOf view ]
            let hasEpoch = commit.Epoch <> commit.ParentEpoch

            if histories.IsRecord commit then
                write "Commit" attempt.Cause (change ())
            elif commit.Table = Catalogue.name then
                if hasEpoch then write "HandOver" "" (change ())
            elif histories.IsMarker commit then
                let parts =
                    [ if hasEpoch then "Epoch"
                      if commit.IsBreak then "Break" ]

                write "ApplyMarker" (String.concat "And" parts) (change ())
            else
                writeIfNew one "write" (string status) view (fun () -> write "ClientWrite" "" [])

        later (fun () -> Option.iter check result.Value)

    let proposed (struct (node: Node, groupId: int64, command: TableCommand)) =
        if isModelled node && (groupId = 1L || isOfTable groupId) then
            for one in Option.toList (living node) do
                poll one.Probe
                recordProposal one command

    /// The first write after a marker, and the first of each branch, show which revisions are used.
    let chooseWrite (commit: Commit) (parent: Commit) =
        if not (firstChild.TryAdd(parent, commit)) then List.iter histories.Choose [ firstChild[parent]; commit ]
        if histories.IsMarker parent then histories.Choose commit

    let recordCommit (node: Node) (entry: AppliedEntry) (commit: Commit) =
        let view, pull = withState (viewOf node) commit.Table entry.Before, pullOf node
        let isCatalogue = commit.Table = Catalogue.name
        histories.AddCommit(commit, view.Site)
        highestEpoch <- max highestEpoch commit.Epoch.Number

        if isCatalogue && table.IsSome then
            RecoveryProbe.FindNewBreakFloor(entry, table.Value.Incarnation)
            |> Option.ofNullable
            |> Option.iter (fun floor -> histories.AddRecord(commit, floor))

        if not isCatalogue then Option.iter (chooseWrite commit) commit.Parent
        Option.ofObj entry.Command |> Option.bind proposals.TryFind |> Option.iter (fun tookEffect -> tookEffect commit)

        let fields () =
            [ for cause, proposer in Option.toList (records.TryFind commit) do
                  yield! [ $"cause |-> \"{cause}\""; nowOf proposer ] ]

        later (fun () ->
            if histories.IsIncluded commit then
                events.Update(view, pull)
                events.Append(view, commit, fields ()))

    let committed (node: Node, entry: AppliedEntry, commit: Commit) =
        if table.IsNone && commit.Table = Layout.permanentTable then table <- Some entry.Table
        let isModelledTable = commit.Table = Catalogue.name || commit.Table = Layout.permanentTable
        let isReplacement = commit.Table = Layout.permanentTable && commit.State.Incarnation <> table.Value.Incarnation

        if isReplacement && not hasEnded then
            let view = viewOf node
            later (fun () -> events.Write(view, "End", "the table is replaced", []))
            hasEnded <- true
        elif isModelledTable then
            recordCommit node entry commit

    /// Pulled writes can wait for the node's next event. Everything else is recorded at once, in the order in which it came.
    let applied (node: Node, entry: AppliedEntry) =
        let groupId, state = entry.Table.GroupId, entry.Store.Applied
        let isNew = entry.IsRepair || state.Index > appliedIndex.GetValueOrDefault((node.Site, groupId), 0L)

        if isNew && node.Site.Nodes.Count = 1 && (groupId = 1L || isOfTable groupId) then
            appliedIndex[(node.Site, groupId)] <- state.Index
            let view, pull, name = viewOf node, pullOf node, Catalogue.nameOf entry
            let isWithinEpoch = entry.IsSnapshot && groupId <> 1L && state.Epoch = entry.Before.Epoch
            // A fenced table also takes a snapshot when its revision has left the leader site's changelog.
            let isAdopted = isWithinEpoch && (adopting.Remove node.Site || fleet.Plan.Has Feature.ShortChangelog)
            let isPull = not (entry.IsRepair || entry.Store.IsErased || isAdopted)
            if entry.IsSnapshot then later (fun () -> events.Update(withState view name entry.Before, pull))

            if entry.IsSnapshot || state.Epoch <> entry.Before.Epoch || state.Break <> entry.Before.Break then
                later (fun () -> events.Update(withState view name state, if isPull then pull else None))

    let recordAnswer (asker: Observed) (node: Node) (call: AnsweredCall) =
        match call.Request, call.Reply with
        | (:? InventoryRequest as request), (:? InventoryResponse as reply) when not request.LeaderSite.IsEmpty ->
            asker.Survey.AddInventory(viewOf node, reply)
        | :? Meeting, _ when asker.Status.StartupBlock <> "None" -> asker.Survey.AddGossip(viewOf node)
        | (:? VoteRequest as request), _ when request.Kind = VoteRequest.Types.Kind.Promise && asker.Status.Phase = "RequestVotes" ->
            // A leader site renews its lease with the same kind of request.
            let epoch: SiteEpoch = CommandProtoMapper.FromProto request.Epoch
            if asker.Attempt.IsNew epoch then choose asker.Attempt epoch
        | _ -> ()

    let answered (call: AnsweredCall) =
        match call.Request with
        | :? InventoryRequest
        | :? Meeting
        | :? VoteRequest ->
            Option.map2 (fun asker node -> recordAnswer asker node call) (nodeAt call.Client |> Option.bind living) (nodeAt call.Server)
            |> ignore
        | _ -> ()

    let commanded (command: Invocation) =
        if command.Line.StartsWith $"table adopt {Layout.permanentTable}" then adopting.Add command.Site |> ignore

        if command.Line.Contains "--without-witnesses" then
            let view = viewOf command.Site.Nodes[0]
            later (fun () -> events.Write(view, "DismissWitnesses", "", []))
            dismissing.Add command.Site |> ignore
            command.OnExit(fun _ -> dismissing.Remove command.Site |> ignore)

    let finish () =
        let isSkewed = fleet.Plan.Steps |> List.exists (fun (step, _) -> step.IsSkew)
        emit $"""[action |-> "Init", kind |-> "", running |-> {histories.Sites founders}, areClocksRight |-> {Tla.bool (not isSkewed)}]"""
        steps.ForEach(fun step -> step ())

    do
        List.iter histories.AddSite founders
        RecoveryMonitor.Start(world, started, poll)
        world.Proposed.Add proposed
        world.Network.Answered.Add answered
        lineage.Committed.Add committed
        fleet.Applied.Add applied
        fleet.Commands.Add commanded
        fleet.Journal.Defer finish

    static member Specification =
        { Name = "SiteRecovery"
          Actions =
            [ "ClientWrite"
              "StartupChecked"
              "HandoverChecked"
              "ForgetCopy"
              "Requested"
              "CompletePhase"
              "RequestVotes"
              "Commit"
              "Abort"
              "ApplyMarker"
              "Crash"
              "LoseData"
              "Survey"
              "CatchUp"
              "HandOver"
              "Gossip"
              "Replicate" ]
          Record = fun fleet oracle emit -> RecoveryTrace(fleet, oracle, emit) |> ignore }
