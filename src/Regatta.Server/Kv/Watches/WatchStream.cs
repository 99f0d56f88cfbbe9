using System.Threading.Channels;
using Regatta.Server.Calls;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// Serves one client's stream, which can carry many watches. One loop reads the client's requests, another one sends one message at a time
/// from any watch that has changes. Changes that the client has not received yet stay in the table's changelog and are not buffered.
/// </summary>
internal sealed partial class WatchStream(WatchHub hub, Call call, IWatchConnection client, TimeProvider time) : IDisposable
{
    // The maximum number of replies that can wait to be sent. At this limit, the stream stops reading the client's requests.
    private const int MaxQueuedResponses = 16;

    // An upper bound on the bytes that any API's encoding adds to an event's keys and values.
    private const int EventOverheadBytes = 112;

    private readonly IReplyMemoryBudget _replyMemory = call.ReplyMemory;
    private readonly Lock _gate = new();
    private readonly Dictionary<long, OpenWatch> _watches = [];
    private readonly SemaphoreSlim _responseSlots = new(MaxQueuedResponses);

    // The queue needs no limit. Each watch is queued at most once, plus once for each new source, and at most MaxQueuedResponses replies
    // are queued. It is a bounded channel only because that starts small: an empty unbounded one takes 2 KiB.
    private readonly Channel<SendQueueItem> _sendQueue = Channel.CreateBounded<SendQueueItem>(int.MaxValue);

    private (WatchProgressBarrier Barrier, TaskCompletionSource Completion)? _pendingProgress;

    /// <summary>A progress request that cannot begin until these watches have switched to another table, or have ended.</summary>
    private (HashSet<OpenWatch> Switching, TaskCompletionSource Completion)? _deferredProgress;

    public async Task RunAsync(TimeSpan progressInterval, CancellationToken cancellationToken)
    {
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        using ITimer progressTimer = time.CreateTimer(_ => RequestProgress(), null, progressInterval, progressInterval);
        Task readLoop = ReadLoopAsync(cancellation.Token);
        try
        {
            await WriteLoopAsync(readLoop, cancellation.Token);
        }
        finally
        {
            await cancellation.CancelAsync();
            await readLoop.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            CloseAll(byServer: cancellationToken.IsCancellationRequested && !call.Cancellation.IsCancellationRequested);
        }
    }

    /// <summary>Ends the watches that the client may no longer have. Thread-safe.</summary>
    public void ReauthorizeAll() => Array.ForEach(GetStartedWatches(), Reauthorize);

    /// <summary>Lets each watch check whether it must move to another ring's table. Thread-safe.</summary>
    public void WakeAll() => Array.ForEach(GetStartedWatches(), static watch => watch.Wake());

    /// <summary>Call this after <see cref="RunAsync"/> has ended.</summary>
    public void Dispose() => _responseSlots.Dispose();

    private async Task ReadLoopAsync(CancellationToken cancellationToken)
    {
        while (await client.ReceiveAsync(cancellationToken) is { } request)
        {
            switch (request)
            {
                case WatchCommand.Create create:
                    await CreateAsync(create, cancellationToken);
                    break;
                case WatchCommand.Invalid invalid:
                    await QueueResponseAsync(new WatchMessage.Ended(request.Id, invalid.Error), cancellationToken);
                    break;
                case WatchCommand.Cancel when Close(request.Id, byServer: false):
                    ServerError cancelled = new(ErrorKind.Cancelled, "the client has cancelled the watch");
                    await QueueResponseAsync(new WatchMessage.Ended(request.Id, cancelled), cancellationToken);
                    break;
                case WatchCommand.Progress when TryRequestProgress(request.Id):
                    break;
                case WatchCommand.StreamProgress:
                    // Read no further requests until the progress request is answered. A watch created in the meantime might not have
                    // reached the reported revision.
                    TaskCompletionSource completion = new(TaskCreationOptions.RunContinuationsAsynchronously);
                    _sendQueue.Writer.TryWrite(new SendQueueItem(null, null, completion));
                    await completion.Task.WaitAsync(cancellationToken);
                    break;
                default:
                    ServerError unknown = ServerError.NotFound(
                        $"there is no watch with id {request.Id} on this stream; it has already ended, or was never created");
                    await QueueResponseAsync(new WatchMessage.Ended(request.Id, unknown), cancellationToken);
                    break;
            }
        }

        _sendQueue.Writer.TryWrite(new SendQueueItem(null, null, IsEndOfRequests: true));
    }

    private OpenWatch[] GetStartedWatches()
    {
        lock (_gate)
            return [.. _watches.Values.Where(static watch => watch.HasStarted)];
    }

    private void Reauthorize(OpenWatch watch)
    {
        hub.Reauthorize(call, watch);
        if (watch.AccessError is not null)
            _sendQueue.Writer.TryWrite(new SendQueueItem(watch, null));
    }

    private async Task CreateAsync(WatchCommand.Create request, CancellationToken cancellationToken)
    {
        OpenWatch watch;
        try
        {
            if (Find(request.Id) is not null)
            {
                throw new ServerException(
                    ErrorKind.AlreadyExists,
                    $"watch {request.Id} already exists on this stream; use another id, or cancel that watch first");
            }

            if (await hub.AdmitAsync(call, request) is { } refusal)
            {
                await QueueResponseAsync(refusal, cancellationToken);
                return;
            }

            watch = hub.Open(call, request, ready => _sendQueue.Writer.TryWrite(new SendQueueItem(ready, null)));
        }
        catch (ServerException e)
        {
            await QueueResponseAsync(new WatchMessage.Ended(request.Id, e.Error), cancellationToken);
            return;
        }

        lock (_gate)
            _watches.Add(watch.Id, watch);
        ReplyHeader header = watch.Table.Header(watch.Start.Revision - 1);
        await QueueResponseAsync(
            new WatchMessage.Created(request, header, watch.Table.Incarnation, watch.IncludesChainHash ? watch.Start.Chain : null),
            cancellationToken);
        // ReauthorizeAll skips this watch until HasStarted is set. Check access again after setting it, in case the rules have changed
        // since the watch was opened.
        watch.HasStarted = true;
        Reauthorize(watch);
        watch.Watch.Start();
    }

    private async Task QueueResponseAsync(WatchMessage response, CancellationToken cancellationToken)
    {
        await _responseSlots.WaitAsync(cancellationToken);
        _sendQueue.Writer.TryWrite(new SendQueueItem(null, response));
    }

    private async Task WriteLoopAsync(Task readLoop, CancellationToken cancellationToken)
    {
        _ = readLoop.ContinueWith(
            task => _sendQueue.Writer.TryComplete(task.Exception?.InnerException), CancellationToken.None,
            TaskContinuationOptions.NotOnRanToCompletion, TaskScheduler.Default);
        // A read that takes the token would allocate for every message, and each collection would have to visit every stream.
        using CancellationTokenRegistration onCancelled =
            cancellationToken.Register(() => _sendQueue.Writer.TryComplete(new OperationCanceledException(cancellationToken)));
        bool hasAllRequests = false;
        while (await _sendQueue.Reader.WaitToReadAsync(CancellationToken.None))
        {
            cancellationToken.ThrowIfCancellationRequested();
            if (!_sendQueue.Reader.TryRead(out SendQueueItem work))
                continue;
            if (work.Response is { } response)
            {
                await client.SendAsync(response, cancellationToken);
                _responseSlots.Release();
            }
            else if (work.Watch is { AccessError: { } error } refused)
            {
                if (Close(refused.Id, byServer: true, refused))
                    await client.SendAsync(new WatchMessage.Ended(refused.Id, error), cancellationToken);
            }
            else if (work.Watch is { } watch && IsOpen(watch))
            {
                await WriteNextAsync(watch, cancellationToken);
            }
            else if (work.ProgressCompletion is { } completion)
            {
                BeginProgress(completion);
            }

            if (work.Watch is { } served)
                ResumeDeferredProgress(served);
            if (_pendingProgress is not null)
                await ContinueProgressAsync(work.Watch, cancellationToken);
            // End the stream once the client has finished sending and no watch is left. Some clients, such as Patroni 3, ignore the message
            // that ends a watch and notice only the end of the stream.
            hasAllRequests |= work.IsEndOfRequests;
            if (hasAllRequests && !HasWatches())
                return;
        }

        // We get here only if the task that reads requests has failed. Await it to rethrow its exception.
        await readLoop;
    }

    private void BeginProgress(TaskCompletionSource completion)
    {
        OpenWatch[] watches;
        lock (_gate)
            watches = [.. _watches.Values];
        // A progress notification reports one revision for all watches, so they must all read from the same table. If some have yet to
        // switch to a redirect's target, wake them, and defer the progress request.
        if (watches.Where(static watch => watch.HasSourceChanged).ToList() is [_, ..] switching)
        {
            switching.ForEach(static watch => watch.Wake());
            _deferredProgress = ([.. switching], completion);
            return;
        }

        if (WatchProgressBarrier.TryBegin(watches) is { } barrier)
            _pendingProgress = (barrier, completion);
        else
            completion.SetResult();
    }

    private void ResumeDeferredProgress(OpenWatch served)
    {
        if (_deferredProgress is not var (switching, completion) || (IsOpen(served) && served.HasSourceChanged))
            return;
        switching.Remove(served);
        if (switching.Count > 0)
            return;
        _deferredProgress = null;
        _sendQueue.Writer.TryWrite(new SendQueueItem(null, null, completion));
    }

    private async Task ContinueProgressAsync(OpenWatch? last, CancellationToken cancellationToken)
    {
        (WatchProgressBarrier barrier, TaskCompletionSource completion) = _pendingProgress!.Value;
        if (last is not null && !IsOpen(last))
            barrier.MarkCaughtUp(last);
        if (!barrier.IsReached)
            return;
        await client.SendAsync(new WatchMessage.StreamProgress(barrier.Header), cancellationToken);
        _pendingProgress = null;
        barrier.ResumeWatches();
        completion.SetResult();
    }

    private OpenWatch? Find(long id)
    {
        lock (_gate)
            return _watches.GetValueOrDefault(id);
    }

    private bool HasWatches()
    {
        lock (_gate)
            return _watches.Count > 0;
    }

    private bool IsOpen(OpenWatch watch) => Find(watch.Id) == watch;

    /// <param name="expected">If not null, the watch that the caller means to close. Another watch with the same id is left open.</param>
    private bool Close(long id, bool byServer, OpenWatch? expected = null)
    {
        OpenWatch? watch;
        lock (_gate)
        {
            if (!_watches.TryGetValue(id, out watch) || (expected ?? watch) != watch)
                return false;
            _watches.Remove(id);
        }

        hub.Close(watch, byServer);
        return true;
    }

    private void CloseAll(bool byServer)
    {
        long[] ids;
        lock (_gate)
            ids = [.. _watches.Keys];
        foreach (long id in ids)
            Close(id, byServer);
    }

    private void RequestProgress()
    {
        lock (_gate)
        {
            foreach (OpenWatch watch in _watches.Values.Where(static watch => watch.HasStarted && watch.Request.WantsProgress))
                watch.RequestProgress();
        }
    }

    private bool TryRequestProgress(long id)
    {
        lock (_gate)
        {
            OpenWatch? watch = Find(id);
            watch?.RequestProgress();
            return watch is not null;
        }
    }

    /// <param name="IsEndOfRequests">True if the client has finished sending requests. All replies are queued before this item.</param>
    private readonly record struct SendQueueItem(
        OpenWatch? Watch, WatchMessage? Response, TaskCompletionSource? ProgressCompletion = null, bool IsEndOfRequests = false);
}
