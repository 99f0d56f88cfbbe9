using Regatta.Protocol.Peer;
using Regatta.Protocol.Replication;
using Regatta.Security;
using Regatta.Security.Connections;
using Regatta.Server.Sites.Members;

namespace Regatta.Server.Sites.Relays;

/// <summary>
/// Detects replication cycles, by checking whether a relay gets its data from this site, directly or indirectly. Thread-safe. See rule 7 in
/// docs/design/decisions/0054.
/// </summary>
internal sealed class CycleTrace(
    SiteLeadership leadership, EpochGossip gossip, IRemoteSites sites, SiteRpc rpc, RoundTrips links, TimeProvider time)
{
    private const int MaxRequestBytes = 16 << 10;

    private static readonly TimeSpan AskTimeout = TimeSpan.FromSeconds(1);

    // The round-trip times of trace requests. They are kept apart from those of other calls, because a trace crosses several sites and
    // would inflate the latency measured for the first hop.
    private readonly RoundTrips _traces = new(time);
    private readonly RetryGate _repeats = new(new Backoff(TimeSpan.FromSeconds(2), TimeSpan.FromSeconds(10), Random.Shared));
    private volatile Uri? _intent;
    private volatile bool _wasIncomplete;

    /// <summary>
    /// Whether to trace the upstream again, because a node did not answer the last trace. Staleness would not reveal a cycle that carries
    /// only the catalogue and the reports.
    /// </summary>
    public bool IsRepeatDue => _wasIncomplete && _repeats.IsOpen(time);

    /// <summary>Switches the upstream to a relay's node, unless that would create a replication cycle. Calls must not overlap.</summary>
    /// <returns>Null if the upstream was switched, otherwise a description of the cycle.</returns>
    public async Task<string?> TryMoveAsync(Uri node, Action move, CancellationToken cancellationToken)
    {
        _intent = node;
        try
        {
            string? cycle = await FindAsync(node, isRecheck: false, cancellationToken);
            if (cycle is null)
                move();
            return cycle;
        }
        finally
        {
            _intent = null;
        }
    }

    /// <param name="isRecheck">Whether this node already follows the relay.</param>
    /// <returns>A description of the cycle that following the given relay node would create, or null if there is no cycle.</returns>
    public async Task<string?> FindAsync(Uri node, bool isRecheck, CancellationToken cancellationToken)
    {
        TraceResponse trace = await AskAsync(node, new TraceRequest { Path = { gossip.Self }, IsRecheck = isRecheck }, cancellationToken);
        if (trace.Cycle is { Count: > 0 } cycle)
        {
            string names = string.Join(" follows ", cycle.Append(cycle[0]).Select(static one => $"'{one.SiteName}'"));
            return $"the upstream at {node.Authority} is not used, because it would close a cycle: {UntrustedText.Line(names)}; "
                + "change replication.leader-address at one of these sites";
        }

        _wasIncomplete = trace.IsIncomplete;
        if (trace.IsIncomplete)
            _repeats.RecordFailure(time);
        else
            _repeats.RecordSuccess();
        return null;
    }

    /// <summary>
    /// Answers a site that asks whether this site gets its data from it, directly or indirectly. Each node of this site passes the question
    /// on to its own relay, because any of the nodes might be pulling a table.
    /// </summary>
    public async Task<TraceResponse> AnswerAsync(TraceRequest request, CancellationToken cancellationToken)
    {
        // The request is copied to every node on the way to the leader site.
        if (request.CalculateSize() > MaxRequestBytes)
            throw ServerError.Invalid($"the path of relays is larger than {MaxRequestBytes} bytes; use fewer relays").ToException();
        SiteNode self = gossip.Self;
        // If the trace has already passed through this site, there is a cycle. Report it only if the trace also started here. Otherwise the
        // requesting site is not part of the cycle, and the sites in it must break it themselves.
        if (request.Path.Any(passed => passed.Site == self.Site))
            return request.Path[0].Site == self.Site ? new TraceResponse { Cycle = { request.Path } } : new TraceResponse();
        TraceRequest onward = new(request) { Path = { self } };
        return await FirstCycleAsync(
            token => rpc.Others.Select(node => AskPeerAsync(node, onward, token)).Append(ContinueAsync(onward, token)), cancellationToken);
    }

    /// <summary>
    /// Continues the search for a replication cycle. Forwards the request to the relay that this node follows, and to any relay that it is
    /// about to switch to.
    /// </summary>
    public Task<TraceResponse> ContinueAsync(TraceRequest request, CancellationToken cancellationToken)
    {
        // Read _intent (the relay that we are switching to) before the current upstream. In the opposite order, a switch could complete and
        // clear _intent between the two reads, and we would miss the new relay.
        Uri?[] next = [request.IsRecheck ? null : _intent, leadership.Upstream.Relay is null ? null : sites.UpstreamNode];
        return FirstCycleAsync(token => next.OfType<Uri>().Distinct().Select(node => AskAsync(node, request, token)), cancellationToken);
    }

    /// <summary>
    /// Asks several nodes in parallel to look for a replication cycle. As soon as one finds a cycle, the other requests are cancelled, so
    /// that an unresponsive node cannot delay the result.
    /// </summary>
    private static async Task<TraceResponse> FirstCycleAsync(
        Func<CancellationToken, IEnumerable<Task<TraceResponse>>> start, CancellationToken cancellationToken)
    {
        using CancellationTokenSource found = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        TraceResponse result = new();
        await foreach (Task<TraceResponse> branch in Task.WhenEach(start(found.Token)))
        {
            if (branch.IsCanceled)
                continue;
            TraceResponse answer = await branch;
            result.IsIncomplete |= answer.IsIncomplete;
            if (answer.Cycle.Count == 0)
                continue;
            result = answer;
            await found.CancelAsync();
        }

        return result;
    }

    private async Task<TraceResponse> AskPeerAsync(long node, TraceRequest request, CancellationToken cancellationToken) =>
        (await rpc.TryAskAsync(node, new NodeRequest { Trace = request }, RoundTrips.Longest, cancellationToken))?.Trace ?? new();

    private async Task<TraceResponse> AskAsync(Uri node, TraceRequest request, CancellationToken cancellationToken)
    {
        TimeSpan patience = _traces.Patience(node, links.Patience(node, AskTimeout));
        return await _traces.AskAsync(node, patience, CallAsync, cancellationToken) ?? new TraceResponse { IsIncomplete = true };

        async Task<TraceResponse?> CallAsync(CancellationToken token) => await sites.TraceAsync(node, request, token);
    }
}
