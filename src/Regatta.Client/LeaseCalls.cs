using Google.Protobuf;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the Leases service: leases and distributed locks. Throws the same exceptions as <see cref="KeyValueCalls"/>; an expired or
/// revoked lease is <see cref="Grpc.Core.StatusCode.NotFound"/>. Times are in seconds.
/// </summary>
public sealed class LeaseCalls
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(200);

    private readonly CallRunner _runner;
    private readonly KeyValueCalls _kv;
    private readonly TimeProvider _clock;

    internal LeaseCalls(CallRunner runner, KeyValueCalls kv, TimeProvider clock) => (_runner, _kv, _clock) = (runner, kv, clock);

    /// <summary>Begins a lease.</summary>
    /// <param name="ttl">The table's keys with this lease are deleted after this time, unless it is renewed. At least 2.</param>
    public Task<LeaseInfo> GrantAsync(string table, long ttl, CancellationToken token)
    {
        GrantLeaseRequest request = new() { Table = ByteString.CopyFromUtf8(table), TtlSeconds = ttl };
        // If its answer is lost, a lease without keys ends by itself.
        return _runner.ReadAsync((invoker, options) => new Leases.LeasesClient(invoker).GrantAsync(request, options), token);
    }

    /// <summary>Gives a lease its full time again.</summary>
    public Task<LeaseInfo> RenewAsync(string table, long id, CancellationToken token) => RenewAsync(table, id, TimeSpan.MaxValue, token);

    internal Task<LeaseInfo> RenewAsync(string table, long id, TimeSpan limit, CancellationToken token) =>
        _runner.ReadAsync(limit, (invoker, options) => new Leases.LeasesClient(invoker).RenewAsync(Request(table, id), options), token);

    /// <summary>Ends a lease, and deletes its keys.</summary>
    public Task<RevokeLeaseResponse> RevokeAsync(string table, long id, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Leases.LeasesClient(invoker).RevokeAsync(Request(table, id), options), token);

    /// <summary>How long a lease still lasts, and its keys.</summary>
    public Task<LeaseInfo> GetAsync(string table, long id, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Leases.LeasesClient(invoker).GetAsync(Request(table, id), options), token);

    /// <summary>The ids of all leases.</summary>
    public async Task<IReadOnlyList<long>> ListAsync(string table, CancellationToken token)
    {
        ListLeasesRequest request = new() { Table = ByteString.CopyFromUtf8(table) };
        return (await _runner.ReadAsync((invoker, options) => new Leases.LeasesClient(invoker).ListAsync(request, options), token)).Ids;
    }

    /// <summary>Begins a lease, and renews it until the result is disposed.</summary>
    /// <inheritdoc cref="GrantAsync"/>
    public async Task<KeptLease> KeepAsync(string table, long ttl, CancellationToken token)
    {
        long asked = _clock.GetTimestamp();
        LeaseInfo granted = await GrantAsync(table, ttl, token);
        return new KeptLease(this, table, granted, asked, _clock);
    }

    /// <summary>
    /// Waits for a lock, and keeps it until the result is disposed. Callers with the same name get it one after the other. While no node
    /// can be reached it goes on waiting, as long as its lease lasts. Afterwards this client's reads of the table include what earlier
    /// holders have written to it.
    /// </summary>
    /// <param name="name">The lock's keys are below <c>NAME/</c>. Any other key there counts as a holder.</param>
    /// <param name="ttl">If this process ends without giving the lock back, others get it after this time, in seconds. At least 2.</param>
    /// <exception cref="RegattaException">The lease has ended, or the call was refused.</exception>
    public async Task<HeldLock> LockAsync(string table, ByteString name, long ttl, CancellationToken token) =>
        (await TryLockAsync(table, name, ttl, Timeout.InfiniteTimeSpan, token))!;

    /// <summary>As <see cref="LockAsync"/>, but waits for a limited time.</summary>
    /// <param name="wait">It begins when a node has granted the lease, and includes the two calls that even a free lock takes.</param>
    /// <returns>Null: the time is over.</returns>
    /// <inheritdoc cref="LockAsync"/>
    public async Task<HeldLock?> TryLockAsync(string table, ByteString name, long ttl, TimeSpan wait, CancellationToken token)
    {
        using CancellationTokenSource limit = new(Timeout.InfiniteTimeSpan, _clock);
        KeptLease lease = await KeepAsync(table, ttl, token);
        try
        {
            limit.CancelAfter(wait);
            using CancellationTokenSource waiting = CancellationTokenSource.CreateLinkedTokenSource(token, lease.Lost, limit.Token);
            LockRequest request = new() { Table = ByteString.CopyFromUtf8(table), Name = name, Lease = lease.Id };
            while (true)
            {
                try
                {
                    // Safe to retry: the place in the queue belongs to the lease, so the caller keeps it.
                    LockResponse held = await _runner.WaitAsync(
                        (invoker, options) => new Leases.LeasesClient(invoker).LockAsync(request, options), waiting.Token);
                    // The session learns the revision, so that no later read is from before the lock.
                    await _kv.RangeAsync(
                        new RangeRequest { Table = request.Table, Key = held.Key, MinRevision = held.Header.Revision }, waiting.Token);
                    return new HeldLock(lease, held);
                }
                catch (RegattaException e) when (e.Kind is not FailureKind.Refused)
                {
                    await Task.Delay(RetryDelay, _clock, waiting.Token);
                }
            }
        }
        catch (OperationCanceledException e) when (!token.IsCancellationRequested)
        {
            await lease.DisposeAsync();
            return limit.IsCancellationRequested ? null : throw new RegattaException(
                FailureKind.Unreachable, Grpc.Core.StatusCode.Unavailable,
                "the lease could not be renewed while its holder waited for the lock", "try again", e);
        }
        catch
        {
            await lease.DisposeAsync();
            throw;
        }
    }

    private static LeaseRequest Request(string table, long id) => new() { Table = ByteString.CopyFromUtf8(table), Id = id };
}
