using System.Diagnostics;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.Sessions;
using Regatta.Security.Connections;

namespace Regatta.Client.Caching;

/// <summary>
/// A typed copy, in memory, of the keys with a prefix. It stays current by itself, through lost nodes, compactions, history breaks and
/// moves between rings. Whatever goes wrong, it serves its last good snapshot. Thread-safe.
/// </summary>
/// <remarks>
/// Create it with <see cref="CacheExtensions.CacheJsonAsync"/>. It has its own connection, and runs until it is disposed.
/// </remarks>
/// <typeparam name="T">The type of the values. All readers share them, so it should be immutable.</typeparam>
public sealed partial class TableCache<T> : IDisposable, IAsyncDisposable
{
    private static readonly TimeSpan FirstProgressDelay = TimeSpan.FromMilliseconds(10);
    private static readonly TimeSpan MaxProgressDelay = TimeSpan.FromMilliseconds(250);

    private readonly CacheOptions<T> _options;
    private readonly TimeProvider _time;
    private readonly CacheConnection _connection;
    private readonly CachePublisher<T> _publisher;
    private readonly CacheMonitor _monitor;
    private readonly ReleaseAnswerLoop _answers;
    private readonly CacheSyncLoop<T> _sync;
    private readonly SnapshotFile? _file;
    private readonly SnapshotFileLoop<T>? _fileLoop;
    private readonly CancellationTokenSource _stopping = new();
    private Task _running = Task.CompletedTask;
    private volatile bool _isDisposed;

    /// <summary>Creates a cache that does nothing until <c>StartAsync</c>.</summary>
    /// <param name="clientSession">The session of the application's other calls to this table, if any.</param>
    /// <exception cref="ArgumentException">An option is invalid.</exception>
    internal TableCache(
        ClientOptions client, Session? clientSession, string table, string prefix, Func<TableEntry, T> parse, CacheOptions<T> options)
    {
        ArgumentException.ThrowIfNullOrEmpty(table);
        ArgumentNullException.ThrowIfNull(prefix);
        _ = KeyRanges.OfPrefix(prefix);
        client.ThrowIfInvalid();
        options.ThrowIfInvalid();
        _options = options;
        _time = client.Clock;

        Session session = clientSession?.Fork(ByteString.CopyFromUtf8(table)) ?? Session.Begin();
        string application = options.Application
            ?? $"{AppDomain.CurrentDomain.FriendlyName}@{Environment.MachineName} {prefix} ({typeof(T).Name})";
        // A forwarded list would be ahead of the site, and a staged release must see the cache in its own site's ring.
        ClientOptions connection = client with { Session = session, Application = application, ForwardReads = false, Answered = null };
        string? path = options.SnapshotFile is null ? null : Path.GetFullPath(options.SnapshotFile);
        _connection = new CacheConnection(connection, table, prefix, path);
        _publisher = new CachePublisher<T>(prefix, parse, options);
        _monitor = new CacheMonitor(table, prefix, options.MaxStaleness, options.StatusChanged, _time);
        _answers = new ReleaseAnswerLoop(_connection, _monitor, options.ApplicationStarted);
        _sync = new CacheSyncLoop<T>(_connection, _publisher, _monitor, _answers, options.MaxBytes, OfferToFile);
        if (path is not null)
        {
            _file = new SnapshotFile(path, table, prefix);
            _fileLoop = new SnapshotFileLoop<T>(_file, _monitor, options.ApplicationStarted, _time);
        }
    }

    /// <summary>The last good snapshot. Reading this property never waits, and allocates nothing.</summary>
    /// <exception cref="ObjectDisposedException">The cache is disposed, so it no longer follows the table.</exception>
    /// <exception cref="InvalidOperationException">The cache is a service of a host that has not started.</exception>
    public CacheSnapshot<T> Snapshot
    {
        get
        {
            ObjectDisposedException.ThrowIf(_isDisposed, this);
            return _publisher.State.Snapshot
                ?? throw new InvalidOperationException("The cache has no snapshot until the host has started. Read it later.");
        }
    }

    /// <summary>How stale the snapshot is, and what is wrong, if anything.</summary>
    public CacheStatus Status => _monitor.Status;

    /// <summary>
    /// Yields the current snapshot, and then one update for each revision that changes a key. Revisions are merged into one update if the
    /// subscriber is 256 updates behind, and if the cache has rejected or missed some. It ends when the cache is disposed.
    /// </summary>
    public IAsyncEnumerable<CacheUpdate<T>> SubscribeAsync(CancellationToken token = default)
    {
        _ = Snapshot;
        return _publisher.SubscribeAsync(token);
    }

    /// <summary>Waits for a snapshot that includes a revision, so that an application reads its own write. Needs a node.</summary>
    /// <param name="revision">A revision of this cache's table, such as the result of a write. The write's key need not be cached.</param>
    /// <exception cref="RegattaException">
    /// The kind describes the write, so that one handler can serve both calls. It is <see cref="FailureKind.Applied"/> if the cache has
    /// rejected the revision, or did not get it within <see cref="ClientOptions.Timeout"/>. It is <see cref="FailureKind.OutcomeUnknown"/>
    /// if a history break might have discarded the revision.
    /// </exception>
    public async Task<CacheSnapshot<T>> WaitForRevisionAsync(long revision, CancellationToken token = default)
    {
        ArgumentOutOfRangeException.ThrowIfNegative(revision);
        (CacheSnapshot<T>? snapshot, CachePosition? position) = await WaitForPositionAsync(revision, token).ConfigureAwait(false);
        bool isAccepted = position!.AcceptedRevision >= revision;
        if (!isAccepted)
        {
            throw new RegattaException(
                FailureKind.Applied, StatusCode.FailedPrecondition,
                $"the cache has rejected revision {position.Revision}: {position.Rejection}",
                "do not repeat the write, but correct that value; the cache serves its last good snapshot until then");
        }

        bool mightBeDiscarded = revision < position.FirstRevision && position.FirstRevision >= SeenTable.LowestBreak;
        if (mightBeDiscarded)
            await _connection.ConfirmRevisionAsync(revision, token).ConfigureAwait(false);
        return snapshot!;
    }

    /// <summary>Stops following the table, ends all subscriptions, and writes the snapshot file.</summary>
    public void Dispose()
    {
        if (Interlocked.Exchange(ref _isDisposed, true))
            return;
        // The source has no timer, and the loops still use its token, so it is not disposed.
        _stopping.Cancel();
        _publisher.Complete();
        WriteLastSnapshot();
        _connection.Dispose();
    }

    /// <summary>Like <see cref="Dispose"/>, but also waits for the cache's background work.</summary>
    public async ValueTask DisposeAsync()
    {
        Dispose();
        await _running.ConfigureAwait(false);
    }

    /// <summary>Runs until the cache is disposed, and never throws.</summary>
    private async Task RunAsync(Task restoring, CancellationToken token)
    {
        // The loops do not belong to the trace of the call that started them.
        Activity.Current = null;
        await restoring.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        Task[] loops = [_sync.RunAsync(token), _answers.RunAsync(token), _fileLoop?.RunAsync(token) ?? Task.CompletedTask];
        await Task.WhenAll(loops).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    private void OfferToFile(CacheSnapshot<T> snapshot) => _fileLoop?.Offer(snapshot, _connection.Session.Token, Status.Staleness);

    /// <summary>Readers get a snapshot before the sync loop offers it to the file, so the latest offer can be out of date.</summary>
    private void WriteLastSnapshot()
    {
        if (_fileLoop is null)
            return;
        // This is read first, so that it is never the staleness of a newer snapshot.
        TimeSpan? staleness = _monitor.NextSnapshotStaleness;
        if (_publisher.State is { Snapshot: { } snapshot, Position: { Rejection: null } })
            _fileLoop.Offer(snapshot, _connection.Session.Token, staleness);
        _fileLoop.Flush();
    }

    /// <summary>
    /// Waits for news from the watch, even if the cache has the revision's number already. The table might have been created again from
    /// nothing while the watch was reconnecting, and then that number has another meaning.
    /// </summary>
    private async Task<PublishedState<T>> WaitForPositionAsync(long revision, CancellationToken token)
    {
        long startedAt = _time.GetTimestamp();
        Backoff backoff = new(FirstProgressDelay, MaxProgressDelay, Random.Shared);
        PublishedState<T> state = _publisher.State;
        if (state.Position?.Revision >= revision)
            _sync.RequestProgress();
        while (_time.GetElapsedTime(startedAt) < _connection.Options.Timeout)
        {
            ObjectDisposedException.ThrowIf(_isDisposed, this);
            await state.Replaced.WaitAsync(backoff.Next(), _time, token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            token.ThrowIfCancellationRequested();
            if (!state.Replaced.IsCompleted)
            {
                // The watch has no event for a revision that changes no cached key.
                _sync.RequestProgress();
                continue;
            }

            state = _publisher.State;
            if (state.Position?.Revision >= revision)
                return state;
        }

        throw CreateTimeoutError(revision);
    }

    private RegattaException CreateTimeoutError(long revision)
    {
        CacheStatus status = Status;
        string message = $"the cache of table {status.Table} is at revision {status.Revision}, and did not get revision {revision} in time";
        if (status.Problem is not null)
            message += $": {status.Problem}";
        return new RegattaException(FailureKind.Applied, StatusCode.DeadlineExceeded, message, "wait again, but do not repeat the write");
    }
}
