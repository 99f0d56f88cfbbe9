using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Features.Releases.Readers;

internal enum WatchCloseReason
{
    /// <summary>The client cancelled the watch, or its long poll was answered.</summary>
    Completed,

    /// <summary>The client disconnected or aborted its call while the watch was open.</summary>
    Abandoned,

    ByServer,
}

/// <summary>
/// Tracks the readers of one table on one node, and counts how many have stayed, left or joined since a release arrived. Times come from
/// the monotonic clock. Not thread-safe.
/// </summary>
/// <remarks>
/// A client that reconnects cannot be recognized. So if one reader leaves and another starts reading the same changed keys, the second is
/// assumed to replace the first. See docs/design/releases.md#counting-readers.
/// </remarks>
internal sealed class ReaderLivenessTracker
{
    // The memory limit for tracking readers. Once it is reached, new readers are still served but are not tracked. Watches are always
    // tracked, because they have their own limit.
    private const int MaxMemoryBytes = 4 << 20;
    private const int BytesPerReader = 400;

    private readonly Dictionary<ReaderId, TrackedReader> _readers = [];
    private long _memoryBytes;

    public bool IsEmpty => _readers.Count == 0;

    /// <summary>Whether a release of the table is in progress. Watchers that disconnect are remembered only while this is true.</summary>
    public bool IsReleaseInProgress { get; set; }

    private bool IsFull => _memoryBytes >= MaxMemoryBytes;

    /// <summary>The readers that are active now become the baseline for counting who leaves or joins.</summary>
    public void BeginRelease(TimeSpan now)
    {
        foreach ((ReaderId id, TrackedReader reader) in _readers)
        {
            reader.BeginRelease(now);
            if (reader.IsWatcher && !reader.PredatesRelease)
                Remove(id);
        }
    }

    /// <inheritdoc cref="TrackedReader.OnWatchOpened"/>
    public void OnWatchOpened(ReaderId id, bool hasContent, TimeSpan now)
    {
        TrackedReader reader = _readers.GetValueOrDefault(id) ?? Add(id, now, CancellationToken.None);
        if (!reader.IsWatcher && !id.IsWholeHost)
            ResetHostTracking(id, now);
        reader.OnWatchOpened(hasContent, now);
    }

    /// <summary>Records the start of a long poll, which is tracked like a watch.</summary>
    /// <returns>The id to pass to <c>OnWatchClosed</c> when the long poll ends.</returns>
    public ReaderId OnLongPollOpened(ReaderId id, TimeSpan now, CancellationToken disconnected)
    {
        ReaderId trackedId = _readers.ContainsKey(id) ? id : id.ToHostId();
        if (trackedId.IsWholeHost && !IsFull)
            Add(id, now, disconnected);
        if (!IsReleaseInProgress)
            _readers.GetValueOrDefault(trackedId)?.RecordLongPollGap(now);
        OnWatchOpened(trackedId, hasContent: true, now);
        _readers[trackedId].IsLongPoller = true;
        return trackedId;
    }

    public void OnWatchClosed(ReaderId id, WatchCloseReason reason, TimeSpan now)
    {
        TrackedReader reader = _readers[id];
        reader.OnWatchClosed(reason == WatchCloseReason.ByServer, now);
        if (id.IsWholeHost && reason == WatchCloseReason.Abandoned)
            reader.RestartBake(now);
        if (reader.WatchCount != 0)
            return;
        bool isUseful = IsReleaseInProgress || reader.IsLongPoller;
        bool mustMakeRoom = IsFull && !reader.PredatesRelease;
        if (!isUseful || mustMakeRoom)
            Remove(id);
    }

    /// <inheritdoc cref="TrackedReader.RecordRead"/>
    public void RecordRead(ReaderId id, bool showsRelease, TimeSpan now, CancellationToken disconnected)
    {
        if (!_readers.TryGetValue(id, out TrackedReader? reader))
        {
            RecordHostRead(id.ToHostId(), showsRelease, now);
            if (IsFull)
                return;
            reader = Add(id, now, disconnected);
        }

        bool wasNew = reader.PollCount == 1;
        reader.RecordRead(showsRelease, now);
        if (wasNew && reader.PollCount > 1)
            ResetHostTracking(id, now);
    }

    /// <summary>
    /// Forgets clients that have stopped reading the table, unless they might resume or are needed to judge whether the current release is
    /// healthy.
    /// </summary>
    public void Prune(TimeSpan now)
    {
        bool wasFull = IsFull;
        foreach ((ReaderId id, TrackedReader reader) in _readers)
        {
            bool isNeeded = reader.IsActive(now) || (IsReleaseInProgress && reader.PredatesRelease);
            bool isUseful = reader.MayResume(now) || (IsReleaseInProgress && (reader.IsWatcher || reader.IsPoller));
            // At the memory limit, also drop clients that have stopped polling or have read at most once. Keep those that have read a few
            // times but are not yet known to poll, because their next reads might show that they do.
            bool mustMakeRoom = wasFull && (reader.IsPoller || reader.PollCount < 2);
            if (!isNeeded && (!isUseful || mustMakeRoom))
                Remove(id);
        }
    }

    public IEnumerable<KeySpan> KeysBeingRead(TimeSpan now) =>
        _readers.Where(entry => entry.Value.IsActive(now)).Select(static entry => entry.Key.Keys);

    /// <summary>Whether the application is known to read only keys that the release does not change.</summary>
    public bool IsUnaffected(string application, ReleaseScope scope) => !IsFull
        && _readers.Keys.Where(id => id.Application == application).ToArray() is [_, ..] readerIds
        && readerIds.All(id => scope.GetReaderGroupId(id.Keys) is null);

    /// <summary>
    /// Writes the reader counts into <c>feedback</c>. Readers are grouped by which of the release's changed keys they read, and each group
    /// is counted separately. Also writes the totals that decide whether the release can advance.
    /// </summary>
    public void WriteTo(TableFeedback feedback, ReleaseScope scope, ReleaseAckTracker acks, TimeSpan now)
    {
        HashSet<string> watcherAddresses =
            [.. _readers.Where(static entry => entry.Value.WatchCount > 0).Select(static entry => entry.Key.Address)];
        SortedDictionary<uint, ReaderGroup> groups = [];
        List<(ReaderId Id, ReleaseAckState AckState, bool HasBaked)> activeReaders = [];
        foreach ((ReaderId id, TrackedReader reader) in _readers)
        {
            if (!(reader.IsWatcher || reader.IsPoller) || scope.GetReaderGroupId(id.Keys) is not { } groupId)
                continue;
            ReaderGroup group = groups[groupId] = groups.GetValueOrDefault(groupId) ?? new ReaderGroup { Id = groupId };
            // An application can receive a release long before it uses it, as `regatta sync --splay` does.
            TimeSpan? acceptedAt = acks.FindAcceptanceTime(id);
            TimeSpan? bakingSince = acceptedAt > reader.ReleaseReceivedAt ? acceptedAt : reader.ReleaseReceivedAt;
            bool hasBaked = reader.LastSeenAt(now) - bakingSince >= scope.BakeTime;
            bool hasLeftEarly = reader is { WasClosedByServer: false, ReleaseReceivedAt: not null } && !hasBaked && !reader.IsActive(now);
            bool mayHaveCrashed = hasLeftEarly && reader is { IsWatcher: true, IsLongPoller: false }
                && !watcherAddresses.Contains(id.Address);
            group.LeftEarly += hasLeftEarly ? 1u : 0;
            CountTurnover(group, reader, isGone: mayHaveCrashed && now - reader.LastSeenAt(now) >= scope.ReconnectGracePeriod, scope, now);
            if (reader.ReleaseReceivedAt is null || !reader.IsActive(now))
                continue;
            ReleaseAckState ackState = scope.Affects(id.Keys) ? acks.GetState(id) : ReleaseAckState.OverriddenByHotfix;
            group.Present++;
            group.Survived += hasBaked && ackState != ReleaseAckState.Pending ? 1u : 0;
            activeReaders.Add((id, ackState, hasBaked));
        }

        feedback.Groups.AddRange(groups.Values);
        feedback.Proof = new ProofCounts
        {
            Baking = CountClients(ReleaseAckState.AcceptedOrExempt, mustHaveBaked: false),
            Baked = CountClients(ReleaseAckState.AcceptedOrExempt, mustHaveBaked: true),
            Unanswered = CountClients(ReleaseAckState.Pending, mustHaveBaked: false),
            Unauthorized = CountClients(ReleaseAckState.AckedWithoutRejectRight, mustHaveBaked: false),
        };

        uint CountClients(ReleaseAckState ackState, bool mustHaveBaked) => (uint)activeReaders
            .Where(entry => entry.AckState == ackState && (entry.HasBaked || !mustHaveBaked))
            .DistinctBy(static entry => entry.Id.Application.Length > 0 ? entry.Id.Application : entry.Id.Address).Count();
    }

    private static void CountTurnover(ReaderGroup group, TrackedReader reader, bool isGone, ReleaseScope scope, TimeSpan now)
    {
        uint gone = isGone ? 1u : 0;
        if (reader is { PredatesRelease: true, ReleaseReceivedAt: null })
            group.Awaited += reader.IsActive(now) ? 1u : 0;
        else if (reader.PredatesRelease)
            (group.Before, group.Gone) = (group.Before + 1, group.Gone + gone);
        else if (reader.LastSeenAt(now) - reader.FirstSeenAt >= scope.ReconnectGracePeriod / 2)
            (group.Joined, group.GoneAgain) = (group.Joined + 1 - gone, group.GoneAgain + gone);
    }

    private static int SizeOf(ReaderId id) => BytesPerReader + id.Keys.Start.Length + id.Keys.End.Length + id.Application.Length;

    /// <summary>
    /// Attributes a connection's first read to the client's host, so that a client that reconnects for every poll is tracked as one reader.
    /// </summary>
    /// <remarks>
    /// During a release, this applies only to hosts that were already polling. Otherwise a client that keeps crashing and reconnecting
    /// would look like a healthy poller.
    /// </remarks>
    private void RecordHostRead(ReaderId host, bool showsRelease, TimeSpan now)
    {
        TrackedReader? reader = _readers.GetValueOrDefault(host)
            ?? (IsReleaseInProgress || IsFull ? null : Add(host, now, CancellationToken.None));
        if (reader is { IsWatcher: false } && (reader.PredatesRelease || !IsReleaseInProgress))
            reader.RecordRead(showsRelease, now);
    }

    /// <summary>
    /// Corrects the tracking of a client's host when the client turns out to reuse its connection. Stops tracking the host, or restarts its
    /// bake time if a release is in progress or the host has open watches.
    /// </summary>
    /// <remarks>
    /// The first request on a connection counts as a poll by the host, in case the client reconnects for every poll. This client does not,
    /// so its new connection may mean that it has restarted.
    /// </remarks>
    private void ResetHostTracking(ReaderId client, TimeSpan now)
    {
        ReaderId id = client.ToHostId();
        if (!_readers.TryGetValue(id, out TrackedReader? host))
            return;
        if (IsReleaseInProgress || host.WatchCount > 0)
            host.RestartBake(now);
        else
            Remove(id);
    }

    private TrackedReader Add(ReaderId id, TimeSpan now, CancellationToken disconnected)
    {
        _memoryBytes += SizeOf(id);
        return _readers[id] = new TrackedReader(now, disconnected);
    }

    private void Remove(ReaderId id)
    {
        _memoryBytes -= SizeOf(id);
        _readers.Remove(id);
    }
}
