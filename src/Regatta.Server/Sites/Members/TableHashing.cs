using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Sites.Members;

/// <summary>
/// Hashes this node's replica of a table, for comparison with other nodes. Only one table is hashed at a time. A call opens its read
/// snapshot before it waits for its turn, because a past revision cannot be opened later. Thread-safe.
/// </summary>
internal sealed class TableHashing(ServerOptions options)
{
    private static readonly ServerError GivenUp = new(
        ErrorKind.DeadlineExceeded, "the deadline passed before this node finished hashing the table; use a longer timeout");

    private static readonly ServerError Closed = new(
        ErrorKind.Unavailable,
        "the hash was not completed, because this node is stopping, or the table was deleted or replaced by a snapshot; try again");

    private SemaphoreSlim Turn { get; } = new(1);

    /// <summary>
    /// Waits until the table reaches the given revision, and then hashes its content and history. If one Raft log entry contains this
    /// revision and later ones, the hashes include those too.
    /// </summary>
    public async Task<NodeHashes> HashAsync(ServedTable table, long revision, CancellationToken deadline)
    {
        ExactView? exact;
        try
        {
            exact = await table.Group.OpenViewAsync(revision, deadline);
        }
        catch (OperationCanceledException) when (deadline.IsCancellationRequested)
        {
            return Missing(table, revision);
        }

        if (exact is null)
            return Failed(revision, Past(table.Group.Reader.Revision, revision));
        using (exact)
            return await ReadAsync(exact, deadline);
    }

    /// <summary>
    /// Waits until the table reaches the given revision, and returns the hash of all changes up to exactly that revision. Does not hash the
    /// table's content.
    /// </summary>
    public async Task<NodeHashes> ChainAsync(ServedTable table, long revision, CancellationToken deadline)
    {
        try
        {
            await table.Group.WaitForRevisionAsync(revision, deadline);
        }
        catch (OperationCanceledException) when (deadline.IsCancellationRequested)
        {
            return Missing(table, revision);
        }

        ChainRead chain = table.Group.Reader.ReadChain(revision);
        return chain.Found
            ? new NodeHashes(options.RaftNodeId, revision, null, chain.Chain, null)
            : Failed(revision, Compacted(revision, chain.Oldest));
    }

    private async Task<NodeHashes> ReadAsync(ExactView exact, CancellationToken deadline)
    {
        long revision = exact.View.Revision;
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(deadline, exact.View.Ending);
        try
        {
            await Turn.WaitAsync(ending.Token);
            try
            {
                return new NodeHashes(options.RaftNodeId, revision,
                    await Task.Run(() => TableHash.Of(exact.View, ending.Token), ending.Token), exact.Chain, null);
            }
            finally
            {
                Turn.Release();
            }
        }
        catch (OperationCanceledException) when (deadline.IsCancellationRequested)
        {
            return Failed(revision, GivenUp);
        }
        catch (Exception e) when (e is OperationCanceledException or TableClosedException)
        {
            return Failed(revision, Closed);
        }
    }

    private static ServerError Past(long now, long revision) => new(
        ErrorKind.OutOfRange,
        $"cannot hash the table's contents at a past revision ({revision}): this node is already at revision {now}; "
        + "use revision 0 to hash the current contents");

    private static ServerError Compacted(long revision, long oldest) => ServerError.Precondition(
        $"revision {revision} is too old: this node's changelog starts at revision {oldest}; use revision {oldest} or later, "
        + "or 0 for the newest");

    private NodeHashes Missing(ServedTable table, long revision) => Failed(revision, new ServerError(
        ErrorKind.Unavailable,
        $"this node did not reach revision {revision} of the table within the deadline (it is at {table.Group.Reader.Revision}); "
        + "check that the revision exists, or try again later"));

    private NodeHashes Failed(long revision, ServerError failure) => NodeHashes.Failed(options.RaftNodeId, revision, failure);
}
