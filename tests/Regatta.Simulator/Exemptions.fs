namespace Regatta.Simulator

open System.Collections.Generic

/// An entry of docs/reference/known-limits.md. Nothing else excuses a wrong answer.
type KnownLimit =
    | AsynchronousReplication
    | TwoLeaderSites
    | UnrecognizedLeaderSite
    | OlderDisks
    | ClockBehind
    | BareRevision
    | MissedEvidence
    | ThinLink
    | CutFromRaftLeader

    /// A test looks for these words on that page.
    member limit.Quote =
        match limit with
        | AsynchronousReplication -> "Replication between sites is asynchronous"
        | TwoLeaderSites -> "two sites can lead at once"
        | UnrecognizedLeaderSite -> "does not follow the new leader site"
        | OlderDisks -> "starts from older copies of its disks"
        | ClockBehind -> "after a recovery on a machine whose clock is behind"
        | BareRevision -> "A watch that has only a revision can miss changes"
        | MissedEvidence -> "cannot catch every bad change"
        | ThinLink -> "A node whose own link is thin"
        | CutFromRaftLeader -> "the one that cannot hear a Raft leader"

/// What a node has told a client or decided. Times are virtual seconds.
type Answer = { Table: string; Revision: int64; Began: float; Ended: float; Source: string }

/// The answers for which a known limit suspends a guarantee. Both ranges include their ends.
type Exemption =
    {
        Limit: KnownLimit
        Table: string
        Revisions: int64 * int64
        Seconds: float * float
        /// None: the answers of any node.
        OnlyFrom: string option
    }

    member exemption.Covers(answer: Answer) =
        let (first, last), (from, until) = exemption.Revisions, exemption.Seconds

        answer.Table = exemption.Table
        && (first <= answer.Revision && answer.Revision <= last)
        && (from <= answer.Ended && answer.Began <= until)
        && exemption.OnlyFrom |> Option.forall ((=) answer.Source)

/// The exemptions of one run, and the answers that they have kept from a check.
type Exemptions(log: string -> unit) =
    let granted = List<Exemption>()
    let answers = HashSet<Answer>()
    let exempt = Dictionary<Answer, KnownLimit>()

    member _.Grant(limit: KnownLimit, table: string, (first: int64, last: int64), (from: float, until: float), ?onlyFrom: string) =
        if until = infinity || last = System.Int64.MaxValue then invalidOp $"an exemption for '{limit.Quote}' has no end"

        if first <= last && from <= until then
            log $"EXEMPT revisions {first} to {last} of {table}, from %.3f{from} to %.3f{until} s: \"{limit.Quote}\""

            granted.Add
                { Limit = limit
                  Table = table
                  Revisions = first, last
                  Seconds = from, until
                  OnlyFrom = onlyFrom }

    /// Counts an answer that no limit excuses.
    member _.Count(answer: Answer) = answers.Add answer |> ignore

    /// Whether a check that yields to these limits must skip the answer. Ask before judging it, so that right answers count, too.
    member _.Covers(limits: KnownLimit list, answer: Answer) =
        let covering = granted |> Seq.tryFind (fun exemption -> exemption.Covers answer && List.contains exemption.Limit limits)
        covering |> Option.iter (fun exemption -> exempt[answer] <- exemption.Limit)
        answers.Add answer |> ignore
        covering.IsSome

    member _.AnswerCount = answers.Count

    /// The answers that at least one check has skipped, by the name of the limit.
    member _.ExemptCounts = Map [ for limit, count in Seq.countBy id exempt.Values -> string limit, count ]
