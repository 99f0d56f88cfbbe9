using Google.Protobuf;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the Leases service: leases and distributed locks. Throws the same exceptions as <see cref="KeyValueCalls"/>. A call on an
/// expired or revoked lease fails with <see cref="Grpc.Core.StatusCode.NotFound"/>. TTLs are in seconds.
/// </summary>
public sealed class LeaseCalls
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(200);

    private readonly FailoverCallRunner _runner;
    private readonly KeyValueCalls _kv;
    private readonly TimeProvider _clock;

    internal LeaseCalls(FailoverCallRunner runner, KeyValueCalls kv, TimeProvider clock) => (_runner, _kv, _clock) = (runner, kv, clock);

    /// <summary>Grants a lease.</summary>
    /// <param name="ttl">The TTL in seconds, at least 2. Unless the lease is renewed, its keys are deleted after this time.</param>
    public Task<LeaseInfo> GrantAsync(string table, long ttl, CancellationToken token)
    {
        GrantLeaseRequest request = new() { Table = ByteString.CopyFromUtf8(table), TtlSeconds = ttl };
        // A grant is safe to retry like a read: if a reply is lost, the extra lease has no keys and simply expires.
        return _runner.ReadAsync((invoker, options) => new Leases.LeasesClient(invoker).GrantAsync(request, options), token);
    }

    /// <summary>Resets a lease to its full TTL.</summary>
    public Task<LeaseInfo> RenewAsync(string table, long id, CancellationToken token) => RenewAsync(table, id, TimeSpan.MaxValue, token);

    internal Task<LeaseInfo> RenewAsync(string table, long id, TimeSpan timeout, CancellationToken token) =>
        _runner.ReadAsync(
            timeout, (invoker, options) => new Leases.LeasesClient(invoker).RenewAsync(CreateRequest(table, id), options), token);

    /// <summary>Ends a lease, and deletes its keys.</summary>
    public Task<RevokeLeaseResponse> RevokeAsync(string table, long id, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Leases.LeasesClient(invoker).RevokeAsync(CreateRequest(table, id), options), token);

    /// <summary>Gets a lease's remaining TTL and its keys.</summary>
    public Task<LeaseInfo> GetAsync(string table, long id, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Leases.LeasesClient(invoker).GetAsync(CreateRequest(table, id), options), token);

    /// <summary>Lists the IDs of all leases in a table.</summary>
    public async Task<IReadOnlyList<long>> ListAsync(string table, CancellationToken token)
    {
        ListLeasesRequest request = new() { Table = ByteString.CopyFromUtf8(table) };
        return (await _runner.ReadAsync((invoker, options) => new Leases.LeasesClient(invoker).ListAsync(request, options), token)
            .ConfigureAwait(false)).Ids;
    }

    /// <summary>Grants a lease, and renews it until the result is disposed.</summary>
    /// <inheritdoc cref="GrantAsync"/>
    public async Task<KeptLease> KeepAsync(string table, long ttl, CancellationToken token)
    {
        long requestedAt = _clock.GetTimestamp();
        LeaseInfo lease = await GrantAsync(table, ttl, token).ConfigureAwait(false);
        return new KeptLease(this, table, lease, requestedAt, _clock);
    }

    /// <summary>
    /// Waits for the named lock, and holds it exclusively until the result is disposed. Once the lock is acquired, this client's reads of
    /// the table see all writes of earlier holders.
    /// </summary>
    /// <remarks>
    /// The call first creates a lease for the lock. If all nodes then become unreachable, it retries until that lease expires.
    /// </remarks>
    /// <param name="name">
    /// The lock's name. The lock uses the key prefix <c>NAME/</c>. Do not store other keys there, because they would count as lock holders.
    /// </param>
    /// <param name="ttl">The lease's TTL in seconds, at least 2. If this process dies, the lock is released after this time.</param>
    /// <exception cref="RegattaException">The lease has ended, or the call was refused.</exception>
    public async Task<HeldLock> LockAsync(string table, ByteString name, long ttl, CancellationToken token) =>
        (await TryLockAsync(table, name, ttl, Timeout.InfiniteTimeSpan, token).ConfigureAwait(false))!;

    /// <summary>Acquires a lock like <see cref="LockAsync"/>, but gives up after a timeout.</summary>
    /// <param name="wait">
    /// The timeout, measured from when the lock's lease is granted. Allow time for two round trips, which are needed even if the lock is
    /// free.
    /// </param>
    /// <returns>The lock, or null if the wait timed out.</returns>
    /// <inheritdoc cref="LockAsync"/>
    public async Task<HeldLock?> TryLockAsync(string table, ByteString name, long ttl, TimeSpan wait, CancellationToken token)
    {
        using CancellationTokenSource timeout = new(Timeout.InfiniteTimeSpan, _clock);
        KeptLease lease = await KeepAsync(table, ttl, token).ConfigureAwait(false);
        try
        {
            timeout.CancelAfter(wait);
            using CancellationTokenSource linkedCts = CancellationTokenSource.CreateLinkedTokenSource(token, lease.Lost, timeout.Token);
            LockRequest request = new() { Table = ByteString.CopyFromUtf8(table), Name = name, Lease = lease.Id };
            while (true)
            {
                try
                {
                    // This call is safe to retry. Waiters are identified by their lease, so we keep our place in the lock's queue.
                    LockResponse response = await _runner.LongPollAsync(
                        request.Table, (invoker, options) => new Leases.LeasesClient(invoker).LockAsync(request, options), linkedCts.Token)
                        .ConfigureAwait(false);
                    // This read advances the session to the lock's revision, so that later reads never see data from before the lock was
                    // acquired.
                    await _kv.RangeAsync(
                        new RangeRequest { Table = request.Table, Key = response.Key, MinRevision = response.Header.Revision },
                        linkedCts.Token).ConfigureAwait(false);
                    return new HeldLock(lease, response);
                }
                catch (RegattaException e) when (e.Kind is not FailureKind.Refused)
                {
                    await Task.Delay(RetryDelay, _clock, linkedCts.Token).ConfigureAwait(false);
                }
            }
        }
        catch (OperationCanceledException e) when (!token.IsCancellationRequested)
        {
            await lease.DisposeAsync().ConfigureAwait(false);
            if (!timeout.IsCancellationRequested)
            {
                throw new RegattaException(
                    FailureKind.Unreachable, Grpc.Core.StatusCode.Unavailable,
                    "the lease could not be renewed while its holder waited for the lock", "try again", e);
            }

            return null;
        }
        catch
        {
            await lease.DisposeAsync().ConfigureAwait(false);
            throw;
        }
    }

    private static LeaseRequest CreateRequest(string table, long id) => new() { Table = ByteString.CopyFromUtf8(table), Id = id };
}
