using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Kv.Readers;

/// <summary>Why a watch was closed.</summary>
internal enum WatchEnding
{
    /// <summary>The client cancelled the watch, or its long poll was answered.</summary>
    Done,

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
/// assumed to replace the first. See docs/design/decisions/0052.
/// </remarks>
internal sealed class ReaderTally
{
    // The memory limit for tracking readers. Once it is reached, new readers are still served but are not tracked. Watches are always
    // tracked, because they have their own limit.
    private const int MostBytes = 4 << 20;
    private const int BytesPerReader = 400;

    private readonly Dictionary<ReaderId, Reader> _readers = [];
    private long _bytes;

    public bool IsEmpty => _readers.Count == 0;

    /// <summary>Whether a release of the table is in progress. Watchers that disconnect are remembered only while this is true.</summary>
    public bool IsCounting { get; set; }

    private bool IsFull => _bytes >= MostBytes;

    /// <summary>
    /// Resets the tracking for a new release. The readers that are active now become the baseline for counting who leaves or joins.
    /// </summary>
    public void BeginRelease(TimeSpan now)
    {
        foreach ((ReaderId id, Reader reader) in _readers)
        {
            reader.BeginRelease(now);
            if (reader.IsWatcher && !reader.IsEarlier)
                Remove(id);
        }
    }

    /// <inheritdoc cref="Reader.Open"/>
    public void Open(ReaderId id, bool hasContent, TimeSpan now)
    {
        Reader reader = _readers.GetValueOrDefault(id) ?? Add(id, now, CancellationToken.None);
        if (!reader.IsWatcher && !id.IsHost)
            DiscountHost(id, now);
        reader.Open(hasContent, now);
    }

    /// <summary>Records the start of a long poll (a read that blocks until a change), which is tracked like a watch.</summary>
    /// <returns>The id to pass to <c>Close</c> when the long poll ends.</returns>
    public ReaderId OpenLongPoll(ReaderId id, TimeSpan now, CancellationToken disconnected)
    {
        ReaderId counted = _readers.ContainsKey(id) ? id : id.OfHost();
        if (counted.IsHost && !IsFull)
            Add(id, now, disconnected);
        if (!IsCounting)
            _readers.GetValueOrDefault(counted)?.LearnRest(now);
        Open(counted, hasContent: true, now);
        _readers[counted].IsLongPoller = true;
        return counted;
    }

    public void Close(ReaderId id, WatchEnding ending, TimeSpan now)
    {
        Reader reader = _readers[id];
        reader.Close(ending == WatchEnding.ByServer, now);
        if (id.IsHost && ending == WatchEnding.Abandoned)
            reader.RestartBake(now);
        if (reader.Watches == 0 && (!(IsCounting || reader.IsLongPoller) || (IsFull && !reader.IsEarlier)))
            Remove(id);
    }

    /// <inheritdoc cref="Reader.Read"/>
    public void Read(ReaderId id, bool showsRelease, TimeSpan now, CancellationToken disconnected)
    {
        if (!_readers.TryGetValue(id, out Reader? reader))
        {
            ReadOnNewConnection(id.OfHost(), showsRelease, now);
            if (IsFull)
                return;
            reader = Add(id, now, disconnected);
        }

        bool wasNew = reader.Polls == 1;
        reader.Read(showsRelease, now);
        if (wasNew && reader.Polls > 1)
            DiscountHost(id, now);
    }

    /// <summary>
    /// Forgets clients that have stopped reading the table, unless they might resume or are needed to judge whether the current release is
    /// healthy.
    /// </summary>
    public void Prune(TimeSpan now)
    {
        bool wasFull = IsFull;
        foreach ((ReaderId id, Reader reader) in _readers)
        {
            bool isNeeded = reader.IsPresent(now) || (IsCounting && reader.IsEarlier);
            bool isUseful = reader.MayContinue(now) || (IsCounting && (reader.IsWatcher || reader.IsPoller));
            // At the memory limit, also drop clients that have stopped polling or have read at most once. Keep those that have read a few
            // times but are not yet known to poll, because their next reads might show that they do.
            if (!isNeeded && (!isUseful || (wasFull && (reader.IsPoller || reader.Polls < 2))))
                Remove(id);
        }
    }

    public IEnumerable<KeySpan> KeysBeingRead(TimeSpan now) =>
        _readers.Where(one => one.Value.IsPresent(now)).Select(static one => one.Key.Keys);

    /// <summary>Whether the application is known to read only keys that the release does not change.</summary>
    public bool IsUnaffected(string application, Trial trial) => !IsFull
        && _readers.Keys.Where(id => id.Application == application).ToArray() is [_, ..] own
        && own.All(id => trial.GroupOf(id.Keys) is null);

    /// <summary>
    /// Writes the reader counts into <c>feedback</c>. Readers are grouped by which of the release's changed keys they read, and each group
    /// is counted separately. Also writes the totals that decide whether the release can advance.
    /// </summary>
    public void Describe(TableFeedback feedback, Trial trial, ApplicationTally answers, TimeSpan now)
    {
        HashSet<string> watching = [.. _readers.Where(static one => one.Value.Watches > 0).Select(static one => one.Key.Address)];
        SortedDictionary<uint, ReaderGroup> groups = [];
        List<(ReaderId Id, AnswerState Answer, bool HasBaked)> present = [];
        foreach ((ReaderId id, Reader reader) in _readers)
        {
            if (!(reader.IsWatcher || reader.IsPoller) || trial.GroupOf(id.Keys) is not { } number)
                continue;
            ReaderGroup group = groups[number] = groups.GetValueOrDefault(number) ?? new ReaderGroup { Id = number };
            bool hasBaked = reader.Seen(now) - reader.Received >= trial.Bake;
            bool hasLeftEarly = reader is { WasDismissed: false, Received: not null } && !hasBaked && !reader.IsPresent(now);
            bool mayHaveCrashed = hasLeftEarly && reader is { IsWatcher: true, IsLongPoller: false } && !watching.Contains(id.Address);
            group.LeftEarly += hasLeftEarly ? 1u : 0;
            CountTurnover(group, reader, isGone: mayHaveCrashed && now - reader.Seen(now) >= trial.Grace, trial, now);
            if (reader.Received is null || !reader.IsPresent(now))
                continue;
            AnswerState answer = trial.Reaches(id.Keys) ? answers.StateOf(id) : AnswerState.Overridden;
            group.Present++;
            group.Survived += hasBaked && answer != AnswerState.Awaited ? 1u : 0;
            present.Add((id, answer, hasBaked));
        }

        feedback.Groups.AddRange(groups.Values);
        feedback.Proof = new ProofCounts
        {
            Baking = Clients(AnswerState.NoObjection, mustHaveBaked: false),
            Baked = Clients(AnswerState.NoObjection, mustHaveBaked: true),
            Unanswered = Clients(AnswerState.Awaited, mustHaveBaked: false),
            Unauthorized = Clients(AnswerState.Unauthorized, mustHaveBaked: false),
        };

        uint Clients(AnswerState answer, bool mustHaveBaked) => (uint)present
            .Where(one => one.Answer == answer && (one.HasBaked || !mustHaveBaked))
            .DistinctBy(static one => one.Id.Application.Length > 0 ? one.Id.Application : one.Id.Address).Count();
    }

    private static void CountTurnover(ReaderGroup group, Reader reader, bool isGone, Trial trial, TimeSpan now)
    {
        uint gone = isGone ? 1u : 0;
        if (reader is { IsEarlier: true, Received: null })
            group.Awaited += reader.IsPresent(now) ? 1u : 0;
        else if (reader.IsEarlier)
            (group.Before, group.Gone) = (group.Before + 1, group.Gone + gone);
        else if (reader.Seen(now) - reader.Came >= trial.Grace / 2)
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
    private void ReadOnNewConnection(ReaderId host, bool showsRelease, TimeSpan now)
    {
        Reader? reader = _readers.GetValueOrDefault(host) ?? (IsCounting || IsFull ? null : Add(host, now, CancellationToken.None));
        if (reader is { IsWatcher: false } && (reader.IsEarlier || !IsCounting))
            reader.Read(showsRelease, now);
    }

    /// <summary>
    /// Corrects the tracking of a client's host when the client turns out to reuse its connection. Stops tracking the host, or restarts its
    /// bake time if a release is in progress or the host has open watches.
    /// </summary>
    /// <remarks>
    /// The first request on a connection counts as a poll by the host, in case the client reconnects for every poll. This client does not,
    /// so its new connection may mean that it has restarted.
    /// </remarks>
    private void DiscountHost(ReaderId client, TimeSpan now)
    {
        ReaderId id = client.OfHost();
        if (!_readers.TryGetValue(id, out Reader? host))
            return;
        if (IsCounting || host.Watches > 0)
            host.RestartBake(now);
        else
            Remove(id);
    }

    private Reader Add(ReaderId id, TimeSpan now, CancellationToken disconnected)
    {
        _bytes += SizeOf(id);
        return _readers[id] = new Reader(now, disconnected);
    }

    private void Remove(ReaderId id)
    {
        _bytes -= SizeOf(id);
        _readers.Remove(id);
    }
}
