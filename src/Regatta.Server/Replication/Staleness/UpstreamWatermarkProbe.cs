using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;

namespace Regatta.Server.Replication.Staleness;

/// <summary>
/// Asks the leader site for its tables' current revisions, so that this follower site can tell how out of date its copies are. Thread-safe.
/// </summary>
/// <remarks>
/// If the upstream does not answer, <c>ProbeAllAsync</c> falls back to the other nodes of this site. <c>ProbeTableAsync</c> does not: it
/// only tries the leader site's nodes in turn.
/// </remarks>
internal sealed class UpstreamWatermarkProbe(
    IRemoteSiteClient sites, SiteLeadership leadership, PeerWatermarkProbe peers, WatermarkMessages messages, RoundTripTracker trips,
    TimeProvider time)
{
    private static readonly TimeSpan ProbeTimeout = TimeSpan.FromSeconds(1);

    // Twice the longest supported round trip. Transfers are paced, so only a link that is too thin to be of use delays a probe for longer.
    private static readonly TimeSpan MaxRoundTrip = TimeSpan.FromSeconds(4);

    private static readonly LeaderSiteException TooSlowError = new(LeaderSiteFailure.Unreachable, "the upstream's answers take too long");

    private static readonly TimeSpan BaselineDriftPerProbe = TimeSpan.FromMilliseconds(10);

    private volatile UpstreamOutage? _outage;
    private volatile bool _wasLastProbeSlow;

    // The node that has answered the last probe, or null if that probe has failed.
    private Uri? _answeringNode;

    // When the first probe was sent that the upstream has not answered, or 0 if there is none.
    private long _unansweredSince;

    // When the first probe was sent since the last one that has ended, or 0 if there is none.
    private long _pendingSince;

    // The shortest recent round trip. It drifts upwards with each probe, to follow a longer route. A lost update does no harm.
    private TimeSpan _baselineRoundTrip = ProbeTimeout;

    /// <summary>Raised when the upstream answers a probe after a failure, or with another node.</summary>
    public WakeAllSignal Reconnected { get; } = new();

    /// <summary>The failures since the current upstream last answered a probe in time, or null if there are none.</summary>
    public UpstreamOutage? Outage
    {
        get
        {
            if (_outage is not { } outage || outage.Upstream != sites.UpstreamAddresses)
                return null;
            // On a thin link a probe can wait for many seconds. It has failed as soon as it is late.
            bool isLate = ElapsedSince(ref _pendingSince) > MaxRoundTrip;
            return isLate ? outage with { Duration = time.GetElapsedTime(outage.StartedAt) } : outage;
        }
    }

    /// <summary>For how long the upstream has answered no probe in time, although this node has sent some.</summary>
    public TimeSpan UnansweredDuration => ElapsedSince(ref _unansweredSince);

    /// <summary>Whether the last probe of the upstream, or the one in progress, has taken a second longer than usual.</summary>
    public bool IsSlow => _wasLastProbeSlow || IsProbeOverdue;

    /// <summary>Whether both have, so that probes wait in a queue. A single pause of the other node does not count.</summary>
    public bool IsCongested => _wasLastProbeSlow && IsProbeOverdue;

    private bool IsProbeOverdue => UnansweredDuration > _baselineRoundTrip + ProbeTimeout;

    /// <summary>Probes the upstream once more, and returns whether it answers within a second, even if only with an error.</summary>
    public async Task<bool> IsReachableAsync(CancellationToken deadline)
    {
        using TimeLimit limit = new(ProbeTimeout, time, deadline);
        await ((Task)ProbeAsync(new ProbeRequest(), Timeout.InfiniteTimeSpan, limit.Token))
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return Outage is not { LastError.IsConnectionFailure: true };
    }

    /// <summary>
    /// Fetches new watermarks for all tables from the upstream and, while that fails or is slow, from this site's other nodes.
    /// </summary>
    public async Task ProbeAllAsync(CancellationToken cancellationToken)
    {
        Uri? node = sites.UpstreamAddresses.IsEmpty ? null : sites.UpstreamNode;
        Task<Uri?> probeTask = node is null
            ? Task.FromResult<Uri?>(null)
            : trips.CallAsync(node, trips.GetTimeout(node, ProbeTimeout), TryProbeAsync, cancellationToken);
        do
        {
            await ((Task)probeTask).WaitAsync(ProbeTimeout, time, CancellationToken.None)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (probeTask.IsCompleted && await probeTask is not null)
                return;
            await peers.ProbeAllAsync(static _ => true, ProbeTimeout, cancellationToken);
        }
        while (!probeTask.IsCompleted);
        await probeTask;

        async Task<Uri?> TryProbeAsync(CancellationToken token)
        {
            if (await ProbeAsync(new ProbeRequest(), Timeout.InfiniteTimeSpan, token) is not null)
                return null;
            return node;
        }
    }

    /// <summary>Requests a new watermark for one table. The leader site runs a read barrier to produce it.</summary>
    /// <returns>
    /// Null on success, otherwise a reason to include in an error message. Success does not mean that this node has reached the watermark's
    /// revision yet.
    /// </returns>
    /// <exception cref="OperationCanceledException">The deadline passed.</exception>
    public Task<string?> ProbeTableAsync(ServedTable table, CancellationToken deadline) =>
        ProbeAsync(new ProbeRequest { Table = ByteString.CopyFromUtf8(table.Name) }, Timeout.InfiniteTimeSpan, deadline);

    private async Task<string?> ProbeAsync(ProbeRequest request, TimeSpan timeout, CancellationToken cancellationToken)
    {
        if (sites.UpstreamAddresses.IsEmpty)
            return "the leader site's address is not known yet";
        (long sentAt, ImmutableArray<Uri> upstream) = (time.GetTimestamp(), sites.UpstreamAddresses);
        Uri node = sites.UpstreamNode;
        if (request.Table.IsEmpty)
        {
            Interlocked.CompareExchange(ref _unansweredSince, sentAt, 0);
            Interlocked.CompareExchange(ref _pendingSince, sentAt, 0);
        }

        try
        {
            ProbeResponse reply = await sites.ProbeWatermarksAsync(request, timeout, cancellationToken);
            Record(IsLate() ? TooSlowError : null);
            if (reply.Epoch is { } epoch && CommandProtoMapper.FromProto(epoch) < leadership.LatestEpoch)
                return "the site that this one replicates from still follows a former leader site";
            messages.Apply(reply, sentAt);
            return null;
        }
        catch (LeaderSiteException e)
        {
            Record(e);
            return e.Message;
        }
        catch (Exception e) when (e is IOException or InvalidDataException)
        {
            return $"a node of the leader site sent an invalid answer: {e.Message}";
        }
        catch (OperationCanceledException) when (IsLate())
        {
            Record(TooSlowError);
            throw;
        }

        // The limit is lower once it was exceeded, so that a link near it does not flap.
        bool IsLate() =>
            time.GetElapsedTime(sentAt) > (Outage?.LastError == TooSlowError ? EndpointSelector.MinLagGainToSwitch : MaxRoundTrip);

        void Record(LeaderSiteException? failure)
        {
            // The probe of one table goes to the leader site, which need not be the upstream.
            if (!request.Table.IsEmpty)
                return;
            Volatile.Write(ref _pendingSince, 0);
            if (failure?.Failure != LeaderSiteFailure.Unreachable)
                Volatile.Write(ref _unansweredSince, 0);
            RecordAnsweringNode(failure is null ? node : null);
            TimeSpan elapsed = time.GetElapsedTime(sentAt);
            _wasLastProbeSlow = elapsed > _baselineRoundTrip + ProbeTimeout;
            if (failure is null)
            {
                TimeSpan maxBaseline = _baselineRoundTrip + BaselineDriftPerProbe;
                _baselineRoundTrip = elapsed < maxBaseline ? elapsed : maxBaseline;
            }

            long startedAt = Outage?.StartedAt ?? time.GetTimestamp();
            _outage = failure is null ? null : new UpstreamOutage(upstream, startedAt, time.GetElapsedTime(startedAt), failure);
        }
    }

    private TimeSpan ElapsedSince(ref long timestamp) =>
        Volatile.Read(ref timestamp) is not 0 and var start ? time.GetElapsedTime(start) : TimeSpan.Zero;

    private void RecordAnsweringNode(Uri? node)
    {
        Uri? previous = Interlocked.Exchange(ref _answeringNode, node);
        if (node is not null && node != previous)
            Reconnected.Raise();
    }
}

/// <summary>An unbroken series of failed probes.</summary>
/// <param name="StartedAt">The timestamp of the first failure.</param>
/// <param name="Duration">The time from the first failure to the last.</param>
internal sealed record UpstreamOutage(ImmutableArray<Uri> Upstream, long StartedAt, TimeSpan Duration, LeaderSiteException LastError);
