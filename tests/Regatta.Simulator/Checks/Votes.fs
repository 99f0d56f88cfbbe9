namespace Regatta.Simulator

open System.Collections.Generic
open Google.Protobuf
open Regatta.Core
open Regatta.Protocol.Replication
open Regatta.Replication
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Networking

/// A reservation or a promise that a witness's node has granted.
[<ReferenceEquality>]
type private Vote =
    {
        Voter: ByteString
        Candidate: Site
        /// That of the candidate's slowest node. A recovery can remove this node later.
        ClockRate: float
        Request: VoteRequest
        At: float
    }

    member vote.Epoch: SiteEpoch = CommandProtoMapper.FromProto vote.Request.Epoch
    member vote.IsPromise = vote.Request.Kind = VoteRequest.Types.Kind.Promise
    member vote.IsHandover = vote.Epoch.Number > 0L && vote.Request.Epoch.Site <> vote.Request.Site

/// Checks the votes on the network against the rules of tla/Witnesses. Clients see a broken rule only after several faults at once, but
/// the votes show it at the first. A node's vote for its own site is not sent, and counts as granted.
type Votes(fleet: Fleet, oracle: Oracle) =
    /// In seconds, and the ratio of clock rates that G11 allows.
    static let leaseDuration, maxDrift = 6.0, 1.08

    let journal = fleet.Journal
    let votes = List<Vote>()
    let promises = Dictionary<ByteString, Vote>()
    let leases = Dictionary<ByteString, Vote>()
    let sets = List<WitnessSet>()

    let isOlder (set: WitnessSet) (other: WitnessSet) =
        (CommandProtoMapper.FromProto(set.Epoch).CompareTo(CommandProtoMapper.FromProto other.Epoch), set.Version) < (0, other.Version)

    /// Whether the votes for one set of witnesses are from most nodes of most of its sites, and of most of its former sites.
    let isQuorum (granted: Vote seq) =
        let isMajority (agrees: 'a -> bool) (all: 'a seq) = Seq.isEmpty all || 2 * Seq.length (Seq.filter agrees all) > Seq.length all

        let completes (vote: Vote) =
            let set = vote.Request.Set
            let hasVoted voter = granted |> Seq.exists (fun other -> other.Voter = voter && other.Request.Set.Version = set.Version)
            let agrees (witness: Witness) = witness.Name = vote.Candidate.Name || isMajority hasVoted witness.Voters.Values
            isMajority agrees set.Sites && isMajority agrees set.Former

        Seq.exists completes granted

    let checkVoter (node: Node) (vote: Vote) =
        let fail (reason: string) = journal.Fail("votes", $"{node.Name} votes for {vote.Candidate.Name}, although {reason}")

        for promise in Option.toList (promises.TryFind vote.Voter) do
            if vote.IsPromise && vote.Epoch.CompareTo promise.Epoch < 0 then fail $"it has promised epoch {promise.Epoch.Number}"
            if isOlder vote.Request.Set promise.Request.Set then fail "it has voted in a newer set of witnesses"

        for lease in Option.toList (leases.TryFind vote.Voter) do
            let age = (vote.At - lease.At) * node.Machine.ClockRate
            let isHandedOver = lease.IsPromise && not vote.Epoch.IsForced && vote.Epoch.CompareTo lease.Epoch > 0

            if lease.Request.Site <> vote.Request.Site && age < leaseDuration * maxDrift && not isHandedOver then
                fail $"it gave {lease.Candidate.Name} a lease %.3f{age} s ago"

    /// Other voters take over only through a joint set, which must have had a quorum until all earlier leases have ended.
    let checkNewSet (set: WitnessSet) =
        let isKnown = sets.Exists(fun known -> known.Former.Count = 0 && known.Sites.Equals set.Sites)
        let isJoint (vote: Vote) = vote.Request.Set.Sites.Equals set.Sites && vote.At < journal.Seconds - leaseDuration

        if set.IsChanging && set.Former.Count = 0 then
            journal.Fail("votes", "a change of witnesses leaves out the former ones")
        elif not (set.IsChanging || isKnown || isQuorum (votes.FindAll isJoint)) then
            journal.Fail("votes", "a change of witnesses ends before the leases of the former ones")

    let answered (caller: Site, node: Node, call: AnsweredCall) =
        match call.Request, call.Reply with
        | (:? VoteRequest as request), (:? VoteResponse as reply) when request.Kind <> VoteRequest.Types.Kind.Query ->
            let rate = caller.Nodes |> Seq.map _.Machine.ClockRate |> Seq.min

            let vote =
                { Voter = reply.Voter.Id
                  Candidate = caller
                  ClockRate = rate
                  Request = request
                  At = journal.Seconds }

            if not (sets.Contains request.Set) then
                if oracle.HadWitnesses vote.At then checkNewSet request.Set
                sets.Add request.Set

            if reply.Refusal = "" then
                checkVoter node vote
                journal.Reach "vote granted"
                votes.Add vote
                if vote.IsPromise then promises[vote.Voter] <- vote
                if not vote.IsHandover then leases[vote.Voter] <- vote
        | _ -> ()

    let committed (_, _, commit: Commit) =
        let isForced = commit.Table = Catalogue.name && commit.Epoch.IsForced && commit.Epoch <> commit.ParentEpoch

        if isForced && oracle.HadWitnesses commit.At then
            journal.Reach "promotion with witnesses"

            if not (isQuorum (votes.FindAll(fun vote -> vote.Epoch = commit.Epoch))) then
                journal.Fail("votes", $"{commit.Origin.Name} begins epoch {commit.Epoch.Number} without the promises of a majority")

    /// The leader site must have held a lease between the commit and the answer to a write, or during a global read.
    let checkLease (answer: Answer, commit: Commit) =
        let from = max answer.Began commit.At

        let counts (vote: Vote) =
            vote.At <= answer.Ended
            && (from - vote.At) * vote.ClockRate < leaseDuration
            && vote.IsPromise
            && (vote.Candidate = commit.Origin || vote.Epoch = commit.Epoch)

        if oracle.HadWitnesses answer.Began && oracle.HadWitnesses answer.Ended && not (isQuorum (votes.FindAll counts)) then
            journal.Fail("witnesses", $"{commit.Origin.Name} has no lease, but answers {answer.Source} at %.3f{answer.Ended} s")

    do
        fleet.Answered.Add answered
        oracle.Lineage.Committed.Add committed
        oracle.Concluded.Add(List.iter checkLease)
