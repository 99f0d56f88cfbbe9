using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Peers;

/// <summary>
/// Hashes this node's replica of a table, for comparison with other nodes. Only one table is hashed at a time. A call opens its read
/// snapshot before it waits for its turn, because a past revision cannot be opened later. Thread-safe.
/// </summary>
internal sealed class TableHashing(ServerOptions options)
{
    private static readonly ServerError DeadlineError = new(
        ErrorKind.DeadlineExceeded, "the deadline passed before this node finished hashing the table; use a longer timeout");

    private static readonly ServerError ClosedError = new(
        ErrorKind.Unavailable,
        "the hash was not completed, because this node is stopping, or the table was deleted or replaced by a snapshot; try again");

    private SemaphoreSlim HashLock { get; } = new(1);

    /// <summary>
    /// Waits until the table reaches the given revision, and then hashes its content and history. If one Raft log entry contains this
    /// revision and later ones, the hashes include those too.
    /// </summary>
    public async Task<ReplicaHashes> HashAsync(ServedTable table, long revision, CancellationToken deadline)
    {
        ViewWithChainHash? exact;
        try
        {
            exact = await table.Group.OpenViewAsync(revision, deadline);
        }
        catch (OperationCanceledException) when (deadline.IsCancellationRequested)
        {
            return RevisionNotReached(table, revision);
        }

        if (exact is null)
            return Failed(revision, PastRevisionError(table.Group.Reader.Revision, revision));
        using (exact)
            return await HashViewAsync(exact, deadline);
    }

    /// <summary>
    /// Waits until the table reaches the given revision, and returns the hash of all changes up to exactly that revision. Does not hash the
    /// table's content.
    /// </summary>
    public async Task<ReplicaHashes> GetChainHashAsync(ServedTable table, long revision, CancellationToken deadline)
    {
        try
        {
            await table.Group.WaitForRevisionAsync(revision, deadline);
        }
        catch (OperationCanceledException) when (deadline.IsCancellationRequested)
        {
            return RevisionNotReached(table, revision);
        }

        ChainHashLookup chain = table.Group.Reader.ReadChainHash(revision);
        if (chain.Found)
            return new ReplicaHashes(options.RaftNodeId, revision, null, chain.Chain, null);
        return Failed(revision, CompactedError(revision, chain.OldestRevision));
    }

    private async Task<ReplicaHashes> HashViewAsync(ViewWithChainHash exact, CancellationToken deadline)
    {
        long revision = exact.View.Revision;
        using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(deadline, exact.View.Closing);
        try
        {
            await HashLock.WaitAsync(linked.Token);
            try
            {
                return new ReplicaHashes(options.RaftNodeId, revision,
                    await Task.Run(() => TableHash.Of(exact.View, linked.Token), linked.Token), exact.Chain, null);
            }
            finally
            {
                HashLock.Release();
            }
        }
        catch (OperationCanceledException) when (deadline.IsCancellationRequested)
        {
            return Failed(revision, DeadlineError);
        }
        catch (Exception e) when (e is OperationCanceledException or TableClosedException)
        {
            return Failed(revision, ClosedError);
        }
    }

    private static ServerError PastRevisionError(long current, long revision) => new(
        ErrorKind.OutOfRange,
        $"cannot hash the table's contents at a past revision ({revision}): this node is already at revision {current}; "
        + "use revision 0 to hash the current contents");

    private static ServerError CompactedError(long revision, long oldest) => ServerError.FailedPrecondition(
        $"revision {revision} is too old: this node's changelog starts at revision {oldest}; use revision {oldest} or later, "
        + "or 0 for the newest");

    private ReplicaHashes RevisionNotReached(ServedTable table, long revision) => Failed(revision, new ServerError(
        ErrorKind.Unavailable,
        $"this node did not reach revision {revision} of the table within the deadline (it is at {table.Group.Reader.Revision}); "
        + "check that the revision exists, or try again later"));

    private ReplicaHashes Failed(long revision, ServerError failure) => ReplicaHashes.Failed(options.RaftNodeId, revision, failure);
}
