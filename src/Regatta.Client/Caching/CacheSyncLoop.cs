using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1;
using Regatta.Security.Connections;

namespace Regatta.Client.Caching;

/// <summary>
/// The libraries' one loop of list and watch. It lists the keys, applies the watch's changes, and starts over if the watch cannot continue.
/// It never gives up. See docs/design/interfaces.md#the-cache.
/// </summary>
/// <param name="onPublished">Called with each snapshot from the table.</param>
internal sealed class CacheSyncLoop<T>(
    CacheConnection connection, CachePublisher<T> publisher, CacheMonitor monitor, ReleaseAnswerLoop answers, long maxBytes,
    Action<CacheSnapshot<T>> onPublished)
{
    // A history break ends the watch, and the session is then refused once. One more error can come from a second node.
    private const int MaxRoutineHistoryErrors = 3;

    private static readonly TimeSpan ProbeInterval = TimeSpan.FromSeconds(5);

    private readonly Backoff _retryBackoff = new(TimeSpan.FromMilliseconds(100), TimeSpan.FromSeconds(5), Random.Shared);

    // Each such attempt transfers MaxBytes, and every instance of the application makes it.
    private readonly Backoff _tooLargeBackoff = new(TimeSpan.FromSeconds(1), TimeSpan.FromMinutes(2), Random.Shared);

    private readonly AsyncSignal _progressRequests = new();
    private readonly TimeProvider _time = connection.Options.Clock;
    private readonly TaskCompletionSource _firstAttempt = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly TaskCompletionSource _firstResult = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private volatile ListProgress _currentList = new(Task.CompletedTask, Task.CompletedTask);
    private bool _hasListed;
    private bool _wasRejected;
    private int _historyErrorCount;

    // Where the next watch begins. Null if the keys must be listed first.
    private TablePosition? _listedPosition;

    /// <summary>Completes when the keys have been listed, or an attempt has failed.</summary>
    public Task FirstAttempt => _firstAttempt.Task;

    /// <summary>Completes when a revision has been accepted, or the keys are too large.</summary>
    public Task FirstResult => _firstResult.Task;

    /// <summary>The latest list that has begun to arrive, if any.</summary>
    public ListProgress CurrentList => _currentList;

    /// <summary>The error of the latest failed attempt, if any. For the caller's exception when the start fails.</summary>
    public Exception? LastError { get; private set; }

    /// <summary>Asks the node for the watch's revision, which otherwise advances only with a change or a probe.</summary>
    public void RequestProgress() => _progressRequests.Set();

    /// <summary>Runs until cancelled, and throws nothing else.</summary>
    public async Task RunAsync(CancellationToken token)
    {
        while (true)
        {
            TimeSpan delay = await RunUntilFailureAsync(token).ConfigureAwait(false);
            await Task.Delay(delay, _time, token).ConfigureAwait(false);
        }
    }

    // Compacted, or the session was refused. A list answers both.
    private static bool IsHistoryLost(Exception error) =>
        error is RegattaException { Status: StatusCode.OutOfRange or StatusCode.FailedPrecondition };

    // The node could not serve the call now, and has said nothing about the table's history.
    private static bool IsTemporary(Exception error) =>
        error is RegattaException { Kind: FailureKind.Unreachable or FailureKind.TimedOut }
            or RegattaException { Status: StatusCode.ResourceExhausted };

    /// <returns>How long to wait before the next attempt.</returns>
    private async Task<TimeSpan> RunUntilFailureAsync(CancellationToken token)
    {
        try
        {
            await ProbeAsync(token).ConfigureAwait(false);
            _listedPosition ??= await ListAsync(token).ConfigureAwait(false);
            await WatchAsync(_listedPosition.Value, token).ConfigureAwait(false);
        }
        catch (CacheTooLargeException e)
        {
            ForgetPosition();
            answers.Answer(e.Revision, e.Message);
            _wasRejected = true;
            RecordFailure(CacheStep.CheckSize, e);
            monitor.Record(CacheStep.CheckDeployment, error: null);
            _firstResult.TrySetResult();
            return _tooLargeBackoff.Next();
        }
        // A cache without a snapshot has no pin, and starts over like after any break.
        catch (RegattaException e) when (e.Reason == ErrorReasons.OtherDeployment && publisher.State.Snapshot is not null)
        {
            ForgetPosition();
            monitor.Record(CacheStep.CheckDeployment, $"{e.Message}; {e.Hint}");
            _firstAttempt.TrySetResult();
        }
        catch (Exception e) when (!token.IsCancellationRequested)
        {
            if (_listedPosition is null || !IsTemporary(e))
                ForgetPosition();
            bool isRoutine = IsHistoryLost(e) && ++_historyErrorCount <= MaxRoutineHistoryErrors;
            if (!isRoutine)
                RecordFailure(CacheStep.ListOrWatch, e);
        }

        return _retryBackoff.Next();
    }

    private void RecordFailure(CacheStep step, Exception error)
    {
        LastError = error;
        monitor.Record(step, error.Message);
        _firstAttempt.TrySetResult();
    }

    private void ForgetPosition()
    {
        _listedPosition = null;
        monitor.ForgetPosition();
        publisher.ForgetPosition();
    }

    private async Task<TablePosition> ListAsync(CancellationToken token)
    {
        long bytes = 0;
        TaskCompletionSource received = new(TaskCreationOptions.RunContinuationsAsynchronously);
        TaskCompletionSource applied = new(TaskCreationOptions.RunContinuationsAsynchronously);
        try
        {
            TableListing listing = await connection.Table.ListAsync(connection.Prefix, CountPage, token).ConfigureAwait(false);
            received.SetResult();
            bool hasChanged = await publisher.ReplaceAsync(listing, token).ConfigureAwait(false);
            Report(needsAnswer: hasChanged || !_hasListed);
            _hasListed = true;
            _tooLargeBackoff.Reset();
            return listing.Position;
        }
        finally
        {
            received.TrySetResult();
            applied.SetResult();
        }

        void CountPage(RangeResponse page)
        {
            _currentList = new ListProgress(received.Task, applied.Task);
            bytes += page.Kvs.Sum(static pair => CacheSize.Of(pair.Key.Length, pair.Value.Length));
            CacheSize.ThrowIfTooLarge(bytes, maxBytes, (long)page.Header.Revision);
        }
    }

    /// <summary>Applies changes and probes the node, until one of the two fails.</summary>
    private async Task WatchAsync(TablePosition after, CancellationToken token)
    {
        using CancellationTokenSource stopping = CancellationTokenSource.CreateLinkedTokenSource(token);
        Task[] tasks = [ApplyChangesAsync(after, stopping.Token, token), ProbeRepeatedlyAsync(stopping.Token)];
        Task failed = await Task.WhenAny(tasks).ConfigureAwait(false);
        await stopping.CancelAsync().ConfigureAwait(false);
        await Task.WhenAll(tasks).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        await failed.ConfigureAwait(false);
    }

    /// <param name="watchToken">Ends the watch, but lets a revision that is being validated finish.</param>
    private async Task ApplyChangesAsync(TablePosition after, CancellationToken watchToken, CancellationToken token)
    {
        await foreach (ChangeSet changeSet in
            connection.Table.WatchWithProgressAsync(connection.Prefix, after, _progressRequests, watchToken).ConfigureAwait(false))
        {
            _listedPosition = null;
            _retryBackoff.Reset();
            _historyErrorCount = 0;
            await publisher.ApplyAsync(changeSet, token).ConfigureAwait(false);
            Report(needsAnswer: changeSet.Changes.Count > 0);
        }
    }

    /// <summary>Ends only if a node says that the history has changed. After any other failure the watch goes on.</summary>
    private async Task ProbeRepeatedlyAsync(CancellationToken token)
    {
        while (true)
        {
            await Task.Delay(ProbeInterval, _time, token).ConfigureAwait(false);
            try
            {
                await ProbeAsync(token).ConfigureAwait(false);
            }
            catch (RegattaException e) when (!IsHistoryLost(e))
            {
                monitor.Record(CacheStep.Probe, e.Message);
            }
        }
    }

    private async Task ProbeAsync(CancellationToken token)
    {
        (long revision, Watermark? watermark) = await connection.ProbeAsync(token).ConfigureAwait(false);
        if (watermark is not null)
            monitor.RecordWatermark(watermark.Value);
        monitor.Record(CacheStep.Probe, error: null);
        if (revision > publisher.State.Position?.Revision)
            RequestProgress();
    }

    /// <param name="needsAnswer">
    /// False if the content is unchanged. Otherwise a value that was invalid before would make the cache reject a release of other keys.
    /// </param>
    private void Report(bool needsAnswer)
    {
        (CacheSnapshot<T>? snapshot, CachePosition? position) = publisher.State;
        monitor.RecordPosition(position!);
        bool isAccepted = position!.Rejection is null;
        if (needsAnswer || (isAccepted && _wasRejected))
            answers.Answer(position.Revision, position.Rejection);
        _wasRejected = !isAccepted;
        if (isAccepted)
        {
            connection.PinDeployment();
            onPublished(snapshot!);
            _firstResult.TrySetResult();
        }

        _firstAttempt.TrySetResult();
    }
}

/// <summary>The two stages of a list. Each task also completes if the list fails.</summary>
internal sealed record ListProgress(Task Received, Task Applied);
