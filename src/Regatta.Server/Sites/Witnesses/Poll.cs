using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.RaftLog;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Security.Connections;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Members;

namespace Regatta.Server.Sites.Witnesses;

/// <summary>Sends a vote request to a replication address.</summary>
internal delegate Task<VoteResponse> RequestVote(string address, VoteRequest request, CancellationToken cancellationToken);

/// <summary>
/// Sends the same vote request to the nodes of the witness sites repeatedly until disposed, and counts their votes. Each node is polled
/// independently, so an unresponsive node does not delay the others. Thread-safe.
/// </summary>
internal sealed class Poll : IAsyncDisposable
{
    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan FirstRetry = TimeSpan.FromMilliseconds(20);

    private readonly Lock _gate = new();
    private readonly Dictionary<SiteNodeRecord, Target> _targets;
    private readonly Dictionary<Target, (VoteResponse? Answer, string Problem)> _latest = [];
    private readonly Dictionary<ByteString, long> _grants = [];
    private readonly CancellationTokenSource _ending = new();
    private readonly TimeProvider _time;
    private readonly Task _asking;
    private (long Since, long Asked)? _quorum;
    private SiteEpoch _promised;

    /// <summary>Starts polling the given nodes.</summary>
    public Poll(VoteRequest request, SiteNodeRecord[] nodes, RequestVote ask, TimeProvider time)
    {
        (Request, Nodes, _time) = (request, nodes, time);
        _targets = nodes.ToDictionary(static node => node, node => new Target(node.Address, SharedAddress.TargetOf(node, nodes)));
        _asking = Task.WhenAll(nodes.Select(node => _targets[node]).Distinct().Select(target => RepeatAsync(target, ask)));
    }

    public VoteRequest Request { get; }

    public SiteNodeRecord[] Nodes { get; }

    /// <summary>Raised after each answer and each failure.</summary>
    public Signal Changed { get; } = new();

    /// <summary>
    /// Tells when a quorum of witnesses granted the vote request. Null if no quorum has granted it within the last
    /// <see cref="SiteLease.Duration"/>. The quorum has held without interruption from the timestamp <c>Since</c>. Its oldest vote was
    /// requested at the timestamp <c>Asked</c>.
    /// </summary>
    public (long Since, long Asked)? Quorum
    {
        get
        {
            lock (_gate)
                return _quorum is { } held && Counts(held.Asked) ? held : null;
        }
    }

    /// <summary>Whether at least one request to every node has finished, with either an answer or a failure.</summary>
    public bool IsComplete
    {
        get
        {
            lock (_gate)
                return _targets.Values.All(_latest.ContainsKey);
        }
    }

    /// <summary>Each node's latest answer, whether a grant or a refusal. Omits a node if the last request to it failed.</summary>
    public VoteResponse[] Answers
    {
        get
        {
            lock (_gate)
                return [.. _latest.Values.Select(static one => one.Answer).OfType<VoteResponse>()];
        }
    }

    /// <summary>
    /// The highest epoch that any polled node has reported voting for. Includes nodes that have since stopped responding.
    /// </summary>
    public SiteEpoch Promised
    {
        get
        {
            lock (_gate)
                return _promised;
        }
    }

    /// <summary>A newer witness set than the one in the request, if a voter has reported one. Otherwise null.</summary>
    public WitnessSet? NewerSet => Answers.Select(static one => one.Voter.Set).FirstOrDefault(Request.Set.IsOlderThan);

    /// <summary>Whether the given witness node has voted for this poll's request, and its vote has not expired.</summary>
    public bool HasGranted(ByteString voter)
    {
        lock (_gate)
            return _grants.TryGetValue(voter, out long asked) && Counts(asked);
    }

    public VoteResponse[] AnswersOf(string site) =>
        [.. Answers.Where(one => SiteNodeRecord.NameOf(CommandMessages.Id(one.Node.Site), one.Node.SiteName) == site)];

    /// <summary>
    /// Returns the current voter id of each node of a witness site. A node gets a new voter id when it loses its voting state, so the ids
    /// are taken from the nodes' answers. A node that has not answered keeps the id listed in the request.
    /// </summary>
    /// <returns>Null if too few of the site's nodes have answered, or if they disagree about its membership.</returns>
    public Witness? VotersOf(string site)
    {
        VoteResponse[] answers = AnswersOf(site);
        if (answers is not [var first, ..] || 2 * answers.Length <= first.SiteNodes.Count
            || answers.Any(one => one.Node.Site != first.Node.Site || !one.SiteNodes.Equals(first.SiteNodes)))
            return null;
        (Witness? known, Witness found) = (Request.Set.Sites.FirstOrDefault(one => one.Name == site), new() { Name = site });
        foreach (ulong node in first.SiteNodes)
        {
            if ((answers.FirstOrDefault(one => one.Node.NodeId == node)?.Voter.Id ?? known?.Voters.GetValueOrDefault(node)) is not { } id)
                return null;
            found.Voters[node] = id;
        }

        return found;
    }

    /// <summary>
    /// Finds the first node of the named site that has not granted the request, and returns the reason as a message for the operator. Empty
    /// if all of the site's nodes have granted it.
    /// </summary>
    public string ProblemOf(string name)
    {
        lock (_gate)
        {
            return (
                from site in Request.Set.Sites.Concat(Request.Set.Former)
                from voter in site.Voters
                where site.Name == name && !HasGranted(voter.Value)
                select (site.Voters.Count > 1 ? $"node {voter.Key}: " : "") + ProblemOf(name, (long)voter.Key, voter.Value))
                .FirstOrDefault("");
        }
    }

    /// <summary>Names the first polled node of a site that has not answered, and the reason. Null if all have answered.</summary>
    public string? FailureOf(string site)
    {
        lock (_gate)
        {
            return (
                from node in Nodes
                let latest = _latest.GetValueOrDefault(_targets[node], (null, "no answer in time"))
                where node.Name == site && latest.Answer is null
                select $"node {node.NodeId}: {latest.Problem}").FirstOrDefault();
        }
    }

    /// <summary>Returns a "site: reason" line for each witness site where at least one node has not granted the request.</summary>
    public IEnumerable<string> Problems() =>
        from site in Request.Set.AllNames() let problem = ProblemOf(site) where problem.Length > 0 select $"{site}: {problem}";

    /// <summary>Waits until a condition on this poll holds.</summary>
    /// <returns>True if the condition holds, or false if the wait timed out.</returns>
    public async Task<bool> UntilAsync(Func<bool> holds, TimeSpan longest, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(longest, _time, cancellationToken);
        await Changed.UntilAsync(holds, _time, limit.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        cancellationToken.ThrowIfCancellationRequested();
        return holds();
    }

    public async ValueTask DisposeAsync()
    {
        await _ending.CancelAsync();
        await _asking;
        _ending.Dispose();
    }

    /// <summary>
    /// Whether the answer to a request sent at the given timestamp is still valid. A vote expires after the lease duration, but the answer
    /// to a read-only query never expires.
    /// </summary>
    private bool Counts(long asked) => Request.Kind == VoteRequest.Types.Kind.Query || _time.GetElapsedTime(asked) < SiteLease.Duration;

    private string ProblemOf(string site, long node, ByteString voter) =>
        Nodes.LastOrDefault(one => one.Name == site && one.NodeId == node) is not { } listed
            ? "it was forgotten, has no address, or lacks the right 'promote'"
            : _latest.GetValueOrDefault(_targets[listed]) switch
            {
                { Answer: { } answer } when answer.Voter.Id != voter => "its data directory was replaced, so its vote does not count yet",
                { Problem: { Length: > 0 } problem } => problem,
                _ => "it does not answer",
            };

    private async Task RepeatAsync(Target target, RequestVote ask)
    {
        Backoff backoff = new(FirstRetry, Interval / 2, Random.Shared);
        while (!_ending.IsCancellationRequested)
        {
            long asked = _time.GetTimestamp();
            (VoteResponse? Answer, string Problem) result = await AskAsync(target, ask);
            Tally(target, asked, result);
            Changed.Raise();
            TimeSpan pause = result.Problem.Length == 0 ? Interval - _time.GetElapsedTime(asked) : backoff.Next();
            if (result.Problem.Length == 0)
                backoff.Reset();
            await Task.Delay(pause > FirstRetry ? pause : FirstRetry, _time, _ending.Token)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    private async Task<(VoteResponse?, string)> AskAsync(Target target, RequestVote ask)
    {
        using TimeLimit limit = new(RoundTrips.Longest, _time, _ending.Token);
        try
        {
            VoteRequest request = new(Request) { NodeId = target.NodeId };
            if (await ask(target.Address, request, limit.Token) is not { Node: not null, Voter.Set: not null } answer)
                return (null, "its answer is incomplete");
            if (target.NodeId != 0 && answer.Node.NodeId != target.NodeId)
                return (null, $"node {answer.Node.NodeId} answers at its address; upgrade that node");
            // Parse the ids now, so that a malformed one invalidates this answer instead of throwing in code that reads it later.
            _ = (CommandMessages.Id(answer.Node.Site), CommandMessages.Read(answer.Voter.Promised), answer.Voter.Set.IsOlderThan(new()));
            return (answer, answer.Refusal);
        }
        catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.Refused)
        {
            return (null, $"it refuses this site ({e.Message})");
        }
        catch (Exception e)
            when (e is LeaderSiteException or ServerException or InvalidDataException or TableClosedException or OperationCanceledException)
        {
            return (null, e is OperationCanceledException ? "it does not answer" : $"it does not answer ({e.Message})");
        }
    }

    private void Tally(Target target, long asked, (VoteResponse? Answer, string Problem) result)
    {
        lock (_gate)
        {
            _latest[target] = result;
            if (CommandMessages.Read(result.Answer?.Voter.Promised) is var promised && promised > _promised)
                _promised = promised;
            if (result is not { Answer.Voter.Id: var voter, Problem: "" })
                return;
            _grants[voter] = asked;
            if (_grants.Values.Where(IsGrantedSince).Max(static requestedAt => (long?)requestedAt) is { } oldest)
                _quorum = (Quorum?.Since ?? _time.GetTimestamp(), oldest);
        }

        bool IsGrantedSince(long least) =>
            Request.Set.HasMajority(site => site.HasMajority(id => _grants.TryGetValue(id, out long at) && at >= least));
    }

    /// <param name="NodeId">See <see cref="SharedAddress.TargetOf"/>.</param>
    private readonly record struct Target(string Address, ulong NodeId);
}
