using System.Diagnostics.CodeAnalysis;
using Google.Protobuf;
using Medallion.Threading;

namespace Regatta.Client.Hosting;

/// <summary>
/// Provides distributed locks, stored in one table, for the DistributedLock library (Medallion.Threading). They are the same locks that
/// <c>regatta lock</c> and etcd's API use. Thread-safe.
/// </summary>
/// <param name="ttl">The TTL of a lock's lease in seconds, at least 2: the lock of a crashed holder is released after this time.</param>
public sealed class RegattaLockProvider(RegattaClient client, string table, long ttl = 30) : IDistributedLockProvider
{
    public IDistributedLock CreateLock(string name) => new NamedDistributedLock(client, table, name, ttl);

    /// <summary>A named distributed lock in a table; creating this object does not acquire it.</summary>
    private sealed class NamedDistributedLock(RegattaClient client, string table, string name, long ttl) : IDistributedLock
    {
        public string Name => name;

        public async ValueTask<IDistributedSynchronizationHandle?> TryAcquireAsync(
            TimeSpan timeout = default, CancellationToken cancellationToken = default)
        {
            // Enforce a minimum timeout, because acquiring even a free lock takes network round trips.
            TimeSpan wait = timeout < MinAcquireTimeout && timeout != Timeout.InfiniteTimeSpan ? MinAcquireTimeout : timeout;
            if (await client.Leases.TryLockAsync(table, ByteString.CopyFromUtf8(name), ttl, wait, cancellationToken)
                .ConfigureAwait(false) is { } heldLock)
                return new LockHandle(heldLock);
            return null;
        }

        public async ValueTask<IDistributedSynchronizationHandle> AcquireAsync(
            TimeSpan? timeout = null, CancellationToken cancellationToken = default) =>
            await TryAcquireAsync(timeout ?? Timeout.InfiniteTimeSpan, cancellationToken).ConfigureAwait(false)
                ?? throw new TimeoutException($"timed out waiting for the lock {name}");

        public IDistributedSynchronizationHandle? TryAcquire(TimeSpan timeout = default, CancellationToken cancellationToken = default) =>
            RunBlocking(() => TryAcquireAsync(timeout, cancellationToken).AsTask());

        public IDistributedSynchronizationHandle Acquire(TimeSpan? timeout = null, CancellationToken cancellationToken = default) =>
            RunBlocking(() => AcquireAsync(timeout, cancellationToken).AsTask());
    }

    private static readonly TimeSpan MinAcquireTimeout = TimeSpan.FromSeconds(1);

    [SuppressMessage("Usage", "VSTHRD002", Justification = "The interface has calls that block.")]
    [SuppressMessage("ApiDesign", "RS0030", Justification = "As above.")]
    private static T RunBlocking<T>(Func<Task<T>> call) => Task.Run(call).GetAwaiter().GetResult();

    /// <summary>An acquired lock. Disposing releases it.</summary>
    private sealed class LockHandle(HeldLock heldLock) : IDistributedSynchronizationHandle
    {
        public CancellationToken HandleLostToken => heldLock.Lost;

        public ValueTask DisposeAsync() => heldLock.DisposeAsync();

        public void Dispose() => RunBlocking(async () =>
        {
            await heldLock.DisposeAsync().ConfigureAwait(false);
            return true;
        });
    }
}
