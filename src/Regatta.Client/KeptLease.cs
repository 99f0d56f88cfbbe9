using Grpc.Core;
using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>A lease that the client renews in the background. Disposing revokes the lease, which deletes its keys. Thread-safe.</summary>
public sealed class KeptLease : IAsyncDisposable
{
    /// <summary>The lease is renewed three times per TTL, so that one failed renewal does not let it expire.</summary>
    private const int RenewalsPerTtl = 3;

    // Longer TTLs are treated as 30 days, because .NET timers cannot wait for more than 49 days.
    private const long LongestTimerSeconds = 30 * 24 * 3600;

    private static readonly TimeSpan AskAgain = TimeSpan.FromMilliseconds(200);

    private readonly LeaseCalls _leases;
    private readonly string _table;
    private readonly TimeSpan _interval;
    private readonly TimeProvider _clock;
    private readonly CancellationTokenSource _stopping = new();
    private readonly CancellationTokenSource _lost;
    private readonly Task _renewing;

    /// <param name="asked">
    /// When the grant request was sent. The TTL is counted from this time, so that the client never overestimates how long the lease lasts.
    /// </param>
    internal KeptLease(LeaseCalls leases, string table, LeaseInfo granted, long asked, TimeProvider clock)
    {
        (_leases, _table, Id, _interval, _clock) = (leases, table, granted.Id, TimeOf(granted.TtlSeconds) / RenewalsPerTtl, clock);
        _lost = new CancellationTokenSource(Timeout.InfiniteTimeSpan, clock);
        _renewing = RenewAsync(Extend(asked, granted));
    }

    public long Id { get; }

    /// <summary>
    /// A token that is cancelled when the lease can no longer be relied on: it was not renewed in time, or someone else revoked it.
    /// </summary>
    public CancellationToken Lost => _lost.Token;

    /// <summary>Revokes the lease. If that fails, the lease expires after its TTL.</summary>
    public async ValueTask DisposeAsync()
    {
        if (_stopping.IsCancellationRequested)
            return;
        await _stopping.CancelAsync();
        await _renewing;
        if (!_lost.IsCancellationRequested)
        {
            _lost.CancelAfter(Timeout.InfiniteTimeSpan);
            try
            {
                await _leases.RevokeAsync(_table, Id, CancellationToken.None);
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
    /// <param name="asked">When the latest grant or renewal request was sent.</param>
    /// <returns>How long to wait before the next renewal.</returns>
    private TimeSpan Extend(long asked, LeaseInfo lease)
    {
        TimeSpan passed = _clock.GetElapsedTime(asked);
        _lost.CancelAfter(NotNegative(TimeOf(lease.LeftSeconds) - passed));
        return NotNegative(_interval - passed);
    }

    private async Task RenewAsync(TimeSpan pause)
    {
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(_stopping.Token, _lost.Token);
        while (true)
        {
            try
            {
                await Task.Delay(pause, _clock, ending.Token);
                long asked = _clock.GetTimestamp();
                // Time out after one renewal interval, so that there is time to try another node before the lease expires.
                pause = Extend(asked, await _leases.RenewAsync(_table, Id, _interval, ending.Token));
            }
            catch (RegattaException e) when (e.Status == StatusCode.NotFound)
            {
                _lost.CancelAfter(TimeSpan.Zero);
                return;
            }
            catch (RegattaException)
            {
                // Keep trying until the lease expires.
                pause = AskAgain;
            }
            catch (Exception e) when (e is OperationCanceledException or ObjectDisposedException)
            {
                return;
            }
        }
    }

    private static TimeSpan TimeOf(long seconds) => TimeSpan.FromSeconds(Math.Min(seconds, LongestTimerSeconds));

    private static TimeSpan NotNegative(TimeSpan time) => time < TimeSpan.Zero ? TimeSpan.Zero : time;
}

/// <summary>A distributed lock that this process has acquired. Disposing releases it.</summary>
public sealed class HeldLock : IAsyncDisposable
{
    private readonly KeptLease _lease;

    internal HeldLock(KeptLease lease, LockResponse held) => (_lease, Key, CreateRevision) = (lease, held.Key, held.CreateRevision);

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
