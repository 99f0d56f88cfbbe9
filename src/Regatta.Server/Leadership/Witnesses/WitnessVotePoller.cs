using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Security.Connections;
using Regatta.Server.Catalogue;
using Regatta.Server.Peers;

namespace Regatta.Server.Leadership.Witnesses;

internal delegate Task<VoteResponse> RequestVote(string address, VoteRequest request, CancellationToken cancellationToken);

/// <summary>
/// Sends the same vote request to the nodes of the witness sites repeatedly until disposed, and counts their votes. Each node is polled
/// independently, so an unresponsive node does not delay the others. Thread-safe.
/// </summary>
internal sealed class WitnessVotePoller : IAsyncDisposable
{
    /// <summary>What to do if <see cref="HasLostMajority"/>.</summary>
    public const string LostMajorityMessage =
        "too many witnesses have replaced data directories, and waiting does not help. "
            + "If the original directories are lost, and no other site leads, run `regatta site promote --force --without-witnesses`, "
            + "and then name the witnesses again with `regatta site witnesses`";

    private static readonly TimeSpan PollInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan MinBackoff = TimeSpan.FromMilliseconds(20);

    private readonly Lock _gate = new();
    private readonly Dictionary<SiteNodeRecord, PollTarget> _targets;
    private readonly Dictionary<PollTarget, (VoteResponse? Response, string Problem)> _lastResults = [];
    private readonly Dictionary<ByteString, long> _grantRequestedAtByVoter = [];
    private readonly CancellationTokenSource _cancellation = new();
    private readonly TimeProvider _time;
    private readonly Task _pollTasks;
    private (long Since, long RequestedAt)? _quorumTimestamps;
    private SiteEpoch _promisedEpoch;

    public WitnessVotePoller(VoteRequest request, SiteNodeRecord[] nodes, RequestVote requestVote, TimeProvider time)
    {
        (Request, Nodes, _time) = (request, nodes, time);
        _targets =
            nodes.ToDictionary(
                static node => node, node => new PollTarget(node.Address, SharedAddressForwarder.TargetNodeIdOf(node, nodes)));
        _pollTasks = Task.WhenAll(nodes.Select(node => _targets[node]).Distinct().Select(target => PollNodeAsync(target, requestVote)));
    }

    public VoteRequest Request { get; }

    public SiteNodeRecord[] Nodes { get; }

    /// <summary>Raised after each answer and each failure.</summary>
    public WakeAllSignal Changed { get; } = new();

    /// <summary>
    /// Tells when a quorum of witnesses granted the vote request. Null if no quorum has granted it within the last
    /// <see cref="WitnessLease.Duration"/>. The quorum has held without interruption from the timestamp <c>Since</c>. Its oldest vote was
    /// requested at the timestamp <c>RequestedAt</c>.
    /// </summary>
    public (long Since, long RequestedAt)? QuorumTimestamps
    {
        get
        {
            lock (_gate)
                return _quorumTimestamps is { } quorum && IsResponseUnexpired(quorum.RequestedAt) ? quorum : null;
        }
    }

    /// <summary>Whether at least one request to every node has finished, with either an answer or a failure.</summary>
    public bool HasEveryNodeRepliedOrFailed
    {
        get
        {
            lock (_gate)
                return _targets.Values.All(_lastResults.ContainsKey);
        }
    }

    /// <summary>Each node's latest answer, whether a grant or a refusal. Omits a node if the last request to it failed.</summary>
    public VoteResponse[] Responses
    {
        get
        {
            lock (_gate)
                return [.. _lastResults.Values.Select(static result => result.Response).OfType<VoteResponse>()];
        }
    }

    /// <summary>
    /// The highest epoch that any polled node has reported voting for. Includes nodes that have since stopped responding.
    /// </summary>
    public SiteEpoch PromisedEpoch
    {
        get
        {
            lock (_gate)
                return _promisedEpoch;
        }
    }

    public WitnessSet? NewerWitnessSet => Responses.Select(static vote => vote.Voter.Set).FirstOrDefault(Request.Set.IsOlderThan);

    /// <summary>
    /// Whether so many witnesses have replaced data directories that the others are no majority. Only a majority can admit them again.
    /// </summary>
    public bool HasLostMajority
    {
        get
        {
            // A newer set might have admitted them already.
            if (NewerWitnessSet is not null)
                return false;
            lock (_gate)
                return !Request.Set.HasMajority(HasOriginalMajority);
        }
    }

    /// <summary>Whether the given witness node has voted for this poll's request, and its vote has not expired.</summary>
    public bool HasGranted(ByteString voter)
    {
        lock (_gate)
            return _grantRequestedAtByVoter.TryGetValue(voter, out long requestedAt) && IsResponseUnexpired(requestedAt);
    }

    public VoteResponse[] ResponsesOf(string site) =>
        [.. Responses.Where(vote => SiteNodeRecord.GetDisplayName(CommandProtoMapper.Id(vote.Node.Site), vote.Node.SiteName) == site)];

    /// <summary>
    /// Returns the current voter id of each node of a witness site. A node gets a new voter id when it loses its voting state, so the ids
    /// are taken from the nodes' answers. A node that has not answered keeps the id listed in the request.
    /// </summary>
    /// <returns>Null if too few of the site's nodes have answered, or if they disagree about its membership.</returns>
    public Witness? GetWitnessWithVoterIds(string site)
    {
        VoteResponse[] responses = ResponsesOf(site);
        if (responses is not [var first, ..] || 2 * responses.Length <= first.SiteNodes.Count
            || responses.Any(vote => vote.Node.Site != first.Node.Site || !vote.SiteNodes.Equals(first.SiteNodes)))
            return null;
        (Witness? configured, Witness witness) = (Request.Set.Sites.FirstOrDefault(entry => entry.Name == site), new() { Name = site });
        foreach (ulong node in first.SiteNodes)
        {
            if ((responses.FirstOrDefault(vote => vote.Node.NodeId == node)?.Voter.Id ?? configured?.Voters.GetValueOrDefault(node))
                is not { } id)
                return null;
            witness.Voters[node] = id;
        }

        return witness;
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
                let latest = _lastResults.GetValueOrDefault(_targets[node], (null, "no answer in time"))
                where node.Name == site && latest.Response is null
                select $"node {node.NodeId}: {latest.Problem}").FirstOrDefault();
        }
    }

    /// <summary>Returns a "site: reason" line for each witness site where at least one node has not granted the request.</summary>
    public IEnumerable<string> Problems() =>
        from site in Request.Set.AllNames() let problem = ProblemOf(site) where problem.Length > 0 select $"{site}: {problem}";

    public async Task<bool> WaitUntilAsync(Func<bool> condition, TimeSpan timeout, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(timeout, _time, cancellationToken);
        await Changed.WaitUntilAsync(condition, _time, limit.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        cancellationToken.ThrowIfCancellationRequested();
        return condition();
    }

    public async ValueTask DisposeAsync()
    {
        await _cancellation.CancelAsync();
        await _pollTasks;
        _cancellation.Dispose();
    }

    /// <summary>
    /// Whether the answer to a request sent at the given timestamp is still valid. A vote expires after the lease duration, but the answer
    /// to a read-only query never expires.
    /// </summary>
    private bool IsResponseUnexpired(long requestedAt) =>
        Request.Kind == VoteRequest.Types.Kind.Query || _time.GetElapsedTime(requestedAt) < WitnessLease.Duration;

    /// <summary>A node that has not answered might still have its data directory.</summary>
    private bool HasOriginalMajority(Witness site)
    {
        HashSet<ByteString> replaced =
        [
            .. from node in Nodes
               where node.Name == site.Name
               let voter = site.Voters.GetValueOrDefault((ulong)node.NodeId)
               let response = _lastResults.GetValueOrDefault(_targets[node]).Response
               where voter is not null && response is not null && response.Voter.Id != voter
               select voter,
        ];
        return site.HasMajority(voter => !replaced.Contains(voter));
    }

    private string ProblemOf(string site, long node, ByteString voter)
    {
        if (Nodes.LastOrDefault(record => record.Name == site && record.NodeId == node) is not { } registered)
            return "it was forgotten, has no address, or lacks the right 'promote'";
        return _lastResults.GetValueOrDefault(_targets[registered]) switch
        {
            { Response: { } response } when response.Voter.Id != voter =>
                "its data directory was replaced, so its vote does not count" + (HasLostMajority ? "" : " yet"),
            { Problem: { Length: > 0 } problem } => problem,
            _ => "it does not answer",
        };
    }

    private async Task PollNodeAsync(PollTarget target, RequestVote requestVote)
    {
        Backoff backoff = new(MinBackoff, PollInterval / 2, Random.Shared);
        while (!_cancellation.IsCancellationRequested)
        {
            long requestedAt = _time.GetTimestamp();
            (VoteResponse? Response, string Problem) result = await RequestVoteAsync(target, requestVote);
            RecordVote(target, requestedAt, result);
            Changed.Raise();
            TimeSpan delay = result.Problem.Length == 0 ? PollInterval - _time.GetElapsedTime(requestedAt) : backoff.Next();
            if (result.Problem.Length == 0)
                backoff.Reset();
            await Task.Delay(delay > MinBackoff ? delay : MinBackoff, _time, _cancellation.Token)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    private async Task<(VoteResponse?, string)> RequestVoteAsync(PollTarget target, RequestVote requestVote)
    {
        using TimeLimit limit = new(RoundTripTracker.MaxTimeout, _time, _cancellation.Token);
        try
        {
            VoteRequest request = new(Request) { NodeId = target.NodeId };
            if (await requestVote(target.Address, request, limit.Token) is not { Node: not null, Voter.Set: not null } response)
                return (null, "its answer is incomplete");
            if (target.NodeId != 0 && response.Node.NodeId != target.NodeId)
                return (null, $"node {response.Node.NodeId} answers at its address");
            // Parse the ids now, so that a malformed one invalidates this answer instead of throwing in code that reads it later.
            _ = (CommandProtoMapper.Id(response.Node.Site), CommandProtoMapper.FromProto(response.Voter.Promised),
                response.Voter.Set.IsOlderThan(new()));
            return (response, response.Refusal);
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

    private void RecordVote(PollTarget target, long requestedAt, (VoteResponse? Response, string Problem) result)
    {
        lock (_gate)
        {
            _lastResults[target] = result;
            SiteEpoch promised = CommandProtoMapper.FromProto(result.Response?.Voter.Promised);
            if (promised > _promisedEpoch)
                _promisedEpoch = promised;
            if (result is not { Response.Voter.Id: var voter, Problem: "" })
                return;
            _grantRequestedAtByVoter[voter] = requestedAt;
            if (_grantRequestedAtByVoter.Values.Where(IsGrantedSince).Max(static requestedAt => (long?)requestedAt) is { } oldest)
                _quorumTimestamps = (QuorumTimestamps?.Since ?? _time.GetTimestamp(), oldest);
        }

        bool IsGrantedSince(long since) =>
            Request.Set.HasMajority(site => site.HasMajority(id => _grantRequestedAtByVoter.TryGetValue(id, out long at) && at >= since));
    }

    /// <param name="NodeId">See <see cref="SharedAddressForwarder.TargetNodeIdOf"/>.</param>
    private readonly record struct PollTarget(string Address, ulong NodeId);
}
