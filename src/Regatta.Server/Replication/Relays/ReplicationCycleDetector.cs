using Regatta.Protocol.Peer;
using Regatta.Protocol.Replication;
using Regatta.Security;
using Regatta.Security.Connections;
using Regatta.Server.Leadership;
using Regatta.Server.Peers;

namespace Regatta.Server.Replication.Relays;

/// <summary>
/// Detects replication cycles, by checking whether a relay gets its data from this site, directly or indirectly. Thread-safe. See rule 7 in
/// docs/design/replication.md#relays.
/// </summary>
internal sealed class ReplicationCycleDetector(
    SiteLeadership leadership, SiteNodeRegistry registry, IRemoteSiteClient sites, PeerRpcClient rpc, RoundTripTracker linkTrips,
    TimeProvider time)
{
    private const int MaxRequestBytes = 16 << 10;

    private static readonly TimeSpan RequestTimeout = TimeSpan.FromSeconds(1);

    // The round-trip times of trace requests. They are kept apart from those of other calls, because a trace crosses several sites and
    // would inflate the latency measured for the first hop.
    private readonly RoundTripTracker _traceRoundTrips = new(time);
    private readonly RetryGate _retryGate = new(new Backoff(TimeSpan.FromSeconds(2), TimeSpan.FromSeconds(10), Random.Shared));
    private volatile Uri? _pendingUpstream;
    private volatile bool _wasTraceIncomplete;

    /// <summary>
    /// Whether to trace the upstream again, because a node did not answer the last trace. Staleness would not reveal a cycle that carries
    /// only the catalogue and the reports.
    /// </summary>
    public bool IsRecheckDue => _wasTraceIncomplete && _retryGate.CanRetry(time);

    /// <summary>Switches the upstream to a relay's node, unless that would create a replication cycle. Calls must not overlap.</summary>
    /// <param name="isFailover">If true, the trace gets little time. One that is incomplete is repeated after the switch.</param>
    /// <returns>Null if the upstream was switched, otherwise a description of the cycle.</returns>
    public async Task<string?> TrySwitchAsync(Uri node, Action switchUpstream, bool isFailover, CancellationToken cancellationToken)
    {
        TimeSpan timeout = isFailover ? linkTrips.GetTimeout(node, RequestTimeout, trips: 1) : GetTraceTimeout(node);
        _pendingUpstream = node;
        try
        {
            string? cycle = await FindCycleAsync(node, isRecheck: false, timeout, cancellationToken);
            if (cycle is null)
                switchUpstream();
            return cycle;
        }
        finally
        {
            _pendingUpstream = null;
        }
    }

    /// <summary>Returns a description of the cycle that the relay in use is part of, or null if there is none.</summary>
    public Task<string?> RecheckAsync(Uri node, CancellationToken cancellationToken) =>
        FindCycleAsync(node, isRecheck: true, GetTraceTimeout(node), cancellationToken);

    /// <summary>
    /// Answers a site that asks whether this site gets its data from it, directly or indirectly. Each node of this site passes the question
    /// on to its own relay, because any of the nodes might be pulling a table.
    /// </summary>
    public async Task<TraceResponse> HandleAsync(TraceRequest request, CancellationToken cancellationToken)
    {
        // The request is copied to every node on the way to the leader site.
        if (request.CalculateSize() > MaxRequestBytes)
            throw ServerError.Invalid($"the path of relays is larger than {MaxRequestBytes} bytes; use fewer relays").ToException();
        SiteNode self = registry.Self;
        // If the trace has already passed through this site, there is a cycle. Report it only if the trace also started here. Otherwise the
        // requesting site is not part of the cycle, and the sites in it must break it themselves.
        if (request.Path.Any(hop => hop.Site == self.Site))
            return request.Path[0].Site == self.Site ? new TraceResponse { Cycle = { request.Path } } : new TraceResponse();
        TraceRequest forwarded = new(request) { Path = { self } };
        return await FirstCycleAsync(
            token => rpc.PeerIds.Select(node => TracePeerAsync(node, forwarded, token)).Append(ForwardUpstreamAsync(forwarded, token)),
            cancellationToken);
    }

    /// <summary>
    /// Continues the search for a replication cycle. Forwards the request to the relay that this node follows, and to any relay that it is
    /// about to switch to.
    /// </summary>
    public Task<TraceResponse> ForwardUpstreamAsync(TraceRequest request, CancellationToken cancellationToken)
    {
        // Read _pendingUpstream (the relay that we are switching to) before the current upstream. In the opposite order, a switch could
        // complete and clear _pendingUpstream between the two reads, and we would miss the new relay.
        Uri?[] upstreams = [request.IsRecheck ? null : _pendingUpstream, leadership.Upstream.Relay is null ? null : sites.UpstreamNode];
        return FirstCycleAsync(
            token => upstreams.OfType<Uri>().Distinct().Select(node => TraceAsync(node, request, GetTraceTimeout(node), token)),
            cancellationToken);
    }

    /// <summary>
    /// Asks several nodes in parallel to look for a replication cycle. As soon as one finds a cycle, the other requests are cancelled, so
    /// that an unresponsive node cannot delay the result.
    /// </summary>
    private static async Task<TraceResponse> FirstCycleAsync(
        Func<CancellationToken, IEnumerable<Task<TraceResponse>>> start, CancellationToken cancellationToken)
    {
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        TraceResponse result = new();
        await foreach (Task<TraceResponse> branch in Task.WhenEach(start(cancellation.Token)))
        {
            if (branch.IsCanceled)
                continue;
            TraceResponse response = await branch;
            result.IsIncomplete |= response.IsIncomplete;
            if (response.Cycle.Count == 0)
                continue;
            result = response;
            await cancellation.CancelAsync();
        }

        return result;
    }

    /// <param name="isRecheck">Whether this node already follows the relay.</param>
    /// <returns>A description of the cycle that following the given relay node would create, or null if there is no cycle.</returns>
    private async Task<string?> FindCycleAsync(Uri node, bool isRecheck, TimeSpan timeout, CancellationToken cancellationToken)
    {
        TraceRequest request = new() { Path = { registry.Self }, IsRecheck = isRecheck };
        TraceResponse trace = await TraceAsync(node, request, timeout, cancellationToken);
        if (trace.Cycle is { Count: > 0 } cycle)
        {
            string names = string.Join(" follows ", cycle.Append(cycle[0]).Select(static hop => $"'{hop.SiteName}'"));
            return $"the upstream at {node.Authority} is not used, because it would close a cycle: {UntrustedText.SanitizeLine(names)}; "
                + "change replication.leader-address at one of these sites";
        }

        _wasTraceIncomplete = trace.IsIncomplete;
        if (trace.IsIncomplete)
            _retryGate.RecordFailure(time);
        else
            _retryGate.RecordSuccess();
        return null;
    }

    private async Task<TraceResponse> TracePeerAsync(long node, TraceRequest request, CancellationToken cancellationToken) =>
        (await rpc.TryCallAsync(node, new NodeRequest { Trace = request }, RoundTripTracker.MaxTimeout, cancellationToken))?.Trace ?? new();

    private TimeSpan GetTraceTimeout(Uri node) => _traceRoundTrips.GetTimeout(node, linkTrips.GetTimeout(node, RequestTimeout));

    private async Task<TraceResponse> TraceAsync(Uri node, TraceRequest request, TimeSpan timeout, CancellationToken cancellationToken)
    {
        return await _traceRoundTrips.CallAsync(node, timeout, CallAsync, cancellationToken) ?? new TraceResponse { IsIncomplete = true };

        async Task<TraceResponse?> CallAsync(CancellationToken token) => await sites.TraceUpstreamsAsync(node, request, token);
    }
}
