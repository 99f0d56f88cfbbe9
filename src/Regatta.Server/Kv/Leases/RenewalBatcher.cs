using Regatta.Server.Calls;

namespace Regatta.Server.Kv.Leases;

/// <summary>Renewals can share a request if their routes are equal.</summary>
/// <param name="GroupId">The table's Raft group, or 0 if the request goes to another site.</param>
/// <param name="Caller">Whose rights the receiver checks. Empty if this node has checked them, or if the caller is anonymous.</param>
/// <param name="NeedsNoWrite">Keeps leases with a short TTL out of the requests that might have to wait for the table's log.</param>
internal readonly record struct RenewalRoute(string Table, long GroupId, string Caller, bool NeedsNoWrite);

/// <summary>
/// Combines concurrent renewals that go to another node or site into few requests. A request is sent only after all its renewals have
/// arrived, so each lease lasts its TTL from when its holder asked. Thread-safe.
/// </summary>
internal sealed class RenewalBatcher(CallDeadlinePool deadlines, TimeProvider time)
{
    /// <summary>A request of this size needs no memory reservation at its receiver. One larger renewal is sent alone.</summary>
    private const int MaxLeasesPerBatch = 1024;

    /// <summary>Renewals wait for the previous request of their route, but only this long: its receiver might be distant or dead.</summary>
    private static readonly TimeSpan MaxDelay = TimeSpan.FromMilliseconds(100);

    private readonly Lock _gate = new();

    // A route has an entry exactly while RunAsync runs for it.
    private readonly Dictionary<RenewalRoute, List<Renewal>> _waiting = [];

    /// <summary>Sends one request. It can outlive the call that has supplied it, so it must not use that call.</summary>
    public delegate Task<LeaseRenewals> Sender(IReadOnlyList<long> ids, CallDeadline deadline);

    /// <param name="expiresAt">The call's deadline in UTC, for the receiver. Only the token ends the wait.</param>
    /// <exception cref="OperationCanceledException">The token was cancelled.</exception>
    public async Task<LeaseRenewals> RenewAsync(
        RenewalRoute route, IReadOnlyList<long> ids, Sender send, DateTime expiresAt, CancellationToken cancellationToken)
    {
        Renewal shared = new(ids, send, expiresAt);
        using (cancellationToken.Register(() => shared.Reply.TrySetCanceled(cancellationToken)))
        {
            Enqueue(route, shared);
            if (await shared.Reply.Task is { } reply)
                return reply;
        }

        // The receiver has stopped at a lease that the caller may not renew. That lease must not fail or delay the others again.
        using CallDeadline deadline = deadlines.StartShared(expiresAt, cancellationToken);
        return await send(ids, deadline);
    }

    private void Enqueue(RenewalRoute route, Renewal renewal)
    {
        lock (_gate)
        {
            if (_waiting.TryGetValue(route, out List<Renewal>? waiting))
            {
                waiting.Add(renewal);
                return;
            }

            _waiting.Add(route, [renewal]);
        }

        _ = RunAsync(route);
    }

    /// <summary>Sends requests until no renewal waits. Never throws: the renewals get all errors.</summary>
    private async Task RunAsync(RenewalRoute route)
    {
        while (TakeWaiting(route) is { } waiting)
        {
            Task answered = Task.WhenAll(SplitIntoBatches(waiting).Select(SendAsync));
            await answered.WaitAsync(MaxDelay, time).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    private List<Renewal>? TakeWaiting(RenewalRoute route)
    {
        lock (_gate)
        {
            List<Renewal> waiting = _waiting[route];
            if (waiting.Count == 0)
            {
                _waiting.Remove(route);
                return null;
            }

            _waiting[route] = [];
            return waiting;
        }
    }

    /// <summary>Leaves out the renewals whose calls have ended.</summary>
    private static IEnumerable<List<Renewal>> SplitIntoBatches(List<Renewal> waiting)
    {
        List<Renewal> batch = [];
        int leaseCount = 0;
        foreach (Renewal renewal in waiting.Where(static renewal => !renewal.Reply.Task.IsCompleted))
        {
            if (batch.Count > 0 && leaseCount + renewal.Ids.Count > MaxLeasesPerBatch)
            {
                yield return batch;
                (batch, leaseCount) = ([], 0);
            }

            batch.Add(renewal);
            leaseCount += renewal.Ids.Count;
        }

        if (batch.Count > 0)
            yield return batch;
    }

    private async Task SendAsync(List<Renewal> batch)
    {
        try
        {
            Answer(batch, await SendWhileAwaitedAsync(batch));
        }
        catch (ServerException e) when (batch.Count > 1 && e.Error.GeneralKind is ErrorKind.PermissionDenied or ErrorKind.Unauthenticated)
        {
            batch.ForEach(static renewal => renewal.Reply.TrySetResult(null));
        }
        catch (Exception e)
        {
            batch.ForEach(renewal => renewal.Reply.TrySetException(e));
        }
    }

    /// <summary>Cancels the request when the last of its calls has ended.</summary>
    private async Task<LeaseRenewals> SendWhileAwaitedAsync(List<Renewal> batch)
    {
        using CancellationTokenSource abandoned = new();
        using CallDeadline deadline = deadlines.StartShared(batch.Max(static renewal => renewal.ExpiresAt), abandoned.Token);
        // The newest sender has this node's latest position in the table's history.
        Task<LeaseRenewals> reply = batch[^1].Send([.. batch.SelectMany(static renewal => renewal.Ids)], deadline);
        Task allEnded = WhenAllEndedAsync(batch);
        if (await Task.WhenAny(reply, allEnded) == allEnded)
            await abandoned.CancelAsync();
        return await reply;
    }

    private static async Task WhenAllEndedAsync(List<Renewal> batch)
    {
        foreach (Renewal renewal in batch)
            await ((Task)renewal.Reply.Task).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    private static void Answer(List<Renewal> batch, LeaseRenewals reply)
    {
        int start = 0;
        foreach (Renewal renewal in batch)
        {
            long[] ttls = [.. reply.Ttls.Skip(start).Take(renewal.Ids.Count)];
            start += renewal.Ids.Count;
            renewal.Reply.TrySetResult(ttls.Length > 0 ? reply with { Ttls = ttls } : null);
        }
    }

    private sealed record Renewal(IReadOnlyList<long> Ids, Sender Send, DateTime ExpiresAt)
    {
        /// <summary>The result is null if the renewal must be sent again, alone.</summary>
        public TaskCompletionSource<LeaseRenewals?> Reply { get; } = new(TaskCreationOptions.RunContinuationsAsynchronously);
    }
}
