using Grpc.Core;
using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>A lease that the client renews in the background. Disposing revokes the lease, which deletes its keys. Thread-safe.</summary>
public sealed class KeptLease : IAsyncDisposable
{
    /// <summary>The lease is renewed three times per TTL, so that one failed renewal does not let it expire.</summary>
    private const int RenewalsPerTtl = 3;

    // Longer TTLs are treated as 30 days, because .NET timers cannot wait for more than 49 days.
    private const long MaxTimerSeconds = 30 * 24 * 3600;

    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(200);

    private readonly LeaseCalls _leaseCalls;
    private readonly string _table;
    private readonly TimeSpan _renewalInterval;
    private readonly TimeProvider _clock;
    private readonly CancellationTokenSource _stopping = new();
    private readonly CancellationTokenSource _leaseLostSource;
    private readonly Task _renewalTask;

    /// <param name="requestedAt">
    /// When the grant request was sent. The TTL is counted from this time, so that the client never overestimates how long the lease lasts.
    /// </param>
    internal KeptLease(LeaseCalls leases, string table, LeaseInfo lease, long requestedAt, TimeProvider clock)
    {
        (_leaseCalls, _table, Id, _renewalInterval, _clock) =
            (leases, table, lease.Id, ToTimerDuration(lease.TtlSeconds) / RenewalsPerTtl, clock);
        _leaseLostSource = new CancellationTokenSource(Timeout.InfiniteTimeSpan, clock);
        _renewalTask = RunRenewalLoopAsync(ResetExpiryTimer(requestedAt, lease));
    }

    public long Id { get; }

    /// <summary>
    /// A token that is cancelled when the lease can no longer be relied on: it was not renewed in time, or someone else revoked it.
    /// </summary>
    public CancellationToken Lost => _leaseLostSource.Token;

    /// <summary>Revokes the lease. If that fails, the lease expires after its TTL.</summary>
    public async ValueTask DisposeAsync()
    {
        if (_stopping.IsCancellationRequested)
            return;
        await _stopping.CancelAsync().ConfigureAwait(false);
        await _renewalTask.ConfigureAwait(false);
        if (!_leaseLostSource.IsCancellationRequested)
        {
            _leaseLostSource.CancelAfter(Timeout.InfiniteTimeSpan);
            try
            {
                await _leaseCalls.RevokeAsync(_table, Id, CancellationToken.None).ConfigureAwait(false);
            }
            catch (Exception e) when (e is RegattaException or ObjectDisposedException)
            {
                // The lease could not be revoked, but it will expire after its TTL.
            }
        }
    }

    /// <summary>
    /// Sets a timer to cancel the <c>Lost</c> token at the lease's new expiry time. The timer fires even if a renewal call hangs.
    /// </summary>
    /// <param name="requestedAt">When the latest grant or renewal request was sent.</param>
    /// <returns>How long to wait before the next renewal.</returns>
    private TimeSpan ResetExpiryTimer(long requestedAt, LeaseInfo lease)
    {
        TimeSpan elapsed = _clock.GetElapsedTime(requestedAt);
        _leaseLostSource.CancelAfter(ClampToZero(ToTimerDuration(lease.LeftSeconds) - elapsed));
        return ClampToZero(_renewalInterval - elapsed);
    }

    private async Task RunRenewalLoopAsync(TimeSpan delay)
    {
        using CancellationTokenSource linkedCts = CancellationTokenSource.CreateLinkedTokenSource(_stopping.Token, _leaseLostSource.Token);
        while (true)
        {
            try
            {
                await Task.Delay(delay, _clock, linkedCts.Token).ConfigureAwait(false);
                long requestedAt = _clock.GetTimestamp();
                // Time out after one renewal interval, so that there is time to try another node before the lease expires.
                delay = ResetExpiryTimer(requestedAt, await _leaseCalls.RenewAsync(_table, Id, _renewalInterval, linkedCts.Token)
                    .ConfigureAwait(false));
            }
            catch (RegattaException e) when (e.Status == StatusCode.NotFound)
            {
                _leaseLostSource.CancelAfter(TimeSpan.Zero);
                return;
            }
            catch (RegattaException)
            {
                // Keep trying until the lease expires.
                delay = RetryDelay;
            }
            catch (Exception e) when (e is OperationCanceledException or ObjectDisposedException)
            {
                return;
            }
        }
    }

    private static TimeSpan ToTimerDuration(long seconds) => TimeSpan.FromSeconds(Math.Min(seconds, MaxTimerSeconds));

    private static TimeSpan ClampToZero(TimeSpan time) => time < TimeSpan.Zero ? TimeSpan.Zero : time;
}

/// <summary>A distributed lock that this process has acquired. Disposing releases it.</summary>
public sealed class HeldLock : IAsyncDisposable
{
    private readonly KeptLease _lease;

    internal HeldLock(KeptLease lease, LockResponse response) =>
        (_lease, Key, CreateRevision) = (lease, response.Key, response.CreateRevision);

    /// <summary>
    /// The lock's key, which exists while this process holds the lock. To write only if the lock is still held, use a transaction that
    /// checks that this key's create revision equals <c>CreateRevision</c>.
    /// </summary>
    public Google.Protobuf.ByteString Key { get; }

    /// <summary>The create revision of <see cref="Key"/>. Each later holder of the lock has a higher one.</summary>
    public long CreateRevision { get; }

    /// <inheritdoc cref="KeptLease.Lost"/>
    public CancellationToken Lost => _lease.Lost;

    /// <summary>Releases the lock.</summary>
    public ValueTask DisposeAsync() => _lease.DisposeAsync();
}
