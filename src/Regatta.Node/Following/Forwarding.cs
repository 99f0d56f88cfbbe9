using Google.Protobuf;
using Grpc.Core;
using Microsoft.Extensions.Primitives;
using Regatta.RaftLog;

namespace Regatta.Node;

/// <summary>
/// Decides whether a read is forwarded to the leader site: this node lags the state that the read requires, and the client allowed
/// forwarding.
/// </summary>
internal sealed class Forwarding(ServedTables tables, Freshness freshness, TimeProvider time)
{
    public const string MetadataName = "regatta-forward";

    // Changes that are on their way arrive sooner than an answer of the leader site; waiting longer is not worth it.
    private static readonly TimeSpan Patience = TimeSpan.FromMilliseconds(100);

    private static readonly Rejection NotTrue = Rejection.Invalid($"{MetadataName} must be true, or left out");

    /// <exception cref="RpcException">INVALID_ARGUMENT: the metadata value is unknown.</exception>
    public static bool IsAsked(ServerCallContext context)
    {
        if (!context.GetHttpContext().Request.Headers.TryGetValue(MetadataName, out StringValues value))
            return false;
        return value is ["true"] ? true : throw NotTrue.ToException();
    }

    /// <summary>
    /// Waits briefly for a revision of a table. It does not wait for a bound on staleness: checking that takes as long as the leader site's
    /// answer.
    /// </summary>
    /// <param name="maxStaleness">In milliseconds; 0: any.</param>
    /// <returns>False: this node does not have it.</returns>
    public async ValueTask<bool> IsHereAsync(ByteString table, ulong revision, ulong maxStaleness, CancellationToken cancellationToken)
    {
        // If the table is unknown or damaged here, the call itself reports it.
        if (!tables.Snapshot.TryGet(table.Span, out ServedTable? here))
            return true;
        return (maxStaleness == 0 || freshness.IsMet(maxStaleness, here))
            && ((long)revision <= here.Group.Reader.Revision || await ComesAsync(here, (long)revision, cancellationToken));
    }

    private async ValueTask<bool> ComesAsync(ServedTable here, long revision, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(Patience, time, cancellationToken);
        try
        {
            await here.Group.WaitForRevisionAsync(revision, limit.Token);
            return true;
        }
        catch (OperationCanceledException)
        {
            cancellationToken.ThrowIfCancellationRequested();
            return false;
        }
    }
}
