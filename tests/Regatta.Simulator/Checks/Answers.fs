/// Checks the clients' answers across history breaks, at the end of a run.
module Regatta.Simulator.Answers

open Regatta.Chaos.Operators

/// While a table has two histories, revisions do not say which of two answers is later.
let private forkLimits = [ TwoLeaderSites; ClockBehind ]

let private answerAt (entry: Entry) table revision =
    { Table = table
      Revision = revision
      Began = float entry.During.Began / 1e6
      Ended = float entry.During.Ended / 1e6
      Source = entry.Actor }

let private answerOf (entry: Entry) =
    match entry.Event with
    | Written(table, revision, _, _)
    | Locked(table, revision)
    | ReadGlobally(table, revision)
    | Listed(table, { Revision = revision })
    | Cached(table, { Revision = revision }) -> Some(answerAt entry table revision)
    | _ -> None

let private select (fleet: Fleet) (models: ModelClients) (isEvent: Event -> bool) (isRequest: Regatta.Spec.Request -> bool) =
    (fleet.Journal.History.Entries |> List.filter (_.Event >> isEvent) |> List.choose answerOf)
    @ (models.Answered |> List.filter (fst >> _.Call.Request >> isRequest) |> List.map snd)

let writes fleet models = select fleet models _.IsWritten _.IsWrite

/// Returns the revocations that must last. Trusted sites repeat those that a forced promotion has lost, but other sites cannot.
let private lastingRevocations (fleet: Fleet) (oracle: Oracle) (revocations: (string * Answer) list) =
    let exemptions = fleet.Journal.Exemptions

    for _, change in revocations |> List.filter (fun (_, change) -> exemptions.Covers([ AsynchronousReplication ], change)) do
        for node in fleet.Nodes |> Seq.filter (fun node -> node.Site.UsesTls && not (fleet.PlanOf(node.Site).MayLead)) do
            let seconds = change.Ended, oracle.AgreementAfter change.Ended
            exemptions.Grant(AsynchronousReplication, change.Table, (change.Revision, change.Revision), seconds, $"guest of {node.Name}")

    revocations |> List.filter (fun (_, change) -> not (exemptions.Covers([ OlderDisks ], change)))

/// Runs the checks of the chaos suite. They get no `Split` event, which would excuse all answers until the sites agree.
let private checkHistory (fleet: Fleet) (revocations: (string * Answer) list) =
    let exemptions = fleet.Journal.Exemptions

    for owner, change in revocations do
        fleet.Journal.History.Add("operator", int64 (change.Began * 1e6), Revoked owner)

    let isLostFor (entry: Entry) (owner: string) (revoked: string, change: Answer) =
        revoked = owner && exemptions.Covers([ AsynchronousReplication ], answerAt entry change.Table change.Revision)

    let judged (entry: Entry) =
        match entry.Event, answerOf entry with
        // It need not be above any earlier revision, but later ones must be above it.
        | (Written _ | Locked _), Some answer when exemptions.Covers(forkLimits, answer) -> Some { entry with During.Began = 0L }
        | TokenUsed(_, owner, true), _ when List.exists (isLostFor entry owner) revocations -> None
        | _, answer ->
            Option.iter exemptions.Count answer
            Some entry

    for check, findings in HistoryChecks.findings (List.choose judged fleet.Journal.History.Entries) do
        fleet.Journal.Fail(check, findings.Head)

/// A session that is not told of a break sees one history.
let private checkSessions (journal: Journal) (lineage: Lineage) (models: ModelClients) =
    for _, calls in models.Answered |> List.groupBy (fst >> _.Call.Client) do
        for earlier, later in List.pairwise (List.map snd calls) do
            let continues (commit: Commit) = commit.Ancestry |> Seq.exists (fun ancestor -> ancestor.Revision = earlier.Revision)

            if not (lineage.Find(later.Table, later.Revision) |> Option.exists continues) then
                journal.Fail("sessions", $"{later.Source} at %.3f{later.Began} s lacks revision {earlier.Revision}, and was not told")

let check (fleet: Fleet) (oracle: Oracle) (models: ModelClients) (revocations: (string * Answer) list) =
    let journal, writes = fleet.Journal, writes fleet models
    let commitOf (answer: Answer) = oracle.Lineage.Find(answer.Table, answer.Revision)

    let withCommits (answers: Answer list) =
        [ for answer in answers do
              for commit in Option.toList (commitOf answer) -> answer, commit ]

    let committed = withCommits writes

    /// No write that was acknowledged before `due` has a higher revision or a later epoch. A fork excuses only those of other
    /// branches, and those beyond a break.
    let checkRecent (check: string) (due: float) (answer: Answer) =
        let isForked = journal.Exemptions.Covers(forkLimits, answer)

        for own in Option.toList (commitOf answer) do
            for write, commit in committed do
                let isLater = write.Revision > own.Revision || commit.Epoch.CompareTo own.Epoch > 0
                let isSameBranch () = commit.State.Break = own.State.Break && (commit.Epoch = own.Epoch || commit.Contains own)

                if write.Ended < due && write.Table = own.Table && isLater && (not isForked || isSameBranch ()) then
                    let missed = $"revision {write.Revision}, of {write.Source} at %.3f{write.Ended} s"
                    journal.Fail(check, $"{answer.Source} at %.3f{answer.Began} s gets revision {own.Revision}, after {missed}")

    let leaderAnswers = writes @ select fleet models _.IsReadGlobally _.IsRead

    for answer in leaderAnswers do
        checkRecent (if oracle.HadWitnesses answer.Began then "witnesses" else "staleness") answer.Began answer

    oracle.Conclude(withCommits leaderAnswers)

    for call, answer in models.Answered do
        journal.Exemptions.Count answer
        call.Staleness |> Option.iter (fun bound -> checkRecent "staleness" (answer.Began - float bound / 1e6) answer)

    models.Check()
    checkSessions journal oracle.Lineage models
    checkHistory fleet (lastingRevocations fleet oracle revocations)
