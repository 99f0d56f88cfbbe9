using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;

namespace Regatta.Server.Replication.Routing;

/// <summary>
/// Makes the leader site refuse a forwarded write if the follower site's copy of the table has diverged. Copies diverge when the leader
/// site is restored from an older backup.
/// </summary>
/// <remarks>
/// The histories can be compared only while the changelog still contains the follower site's revision. If that revision has been compacted,
/// the write is accepted. This is safe because the follower site will then catch up from a snapshot, and so will see the write.
/// </remarks>
internal sealed class FollowerHistoryCheck(ServedTables tables, ReconciledTables reconciled, WriteGate gate)
{
    private const string RollbackHint = "the leader site was probably restored from an older backup";

    /// <exception cref="ServerException">The histories differ, or the check did not finish in time.</exception>
    public async Task ThrowIfDivergedAsync(ByteString name, FollowerPosition follower, CallDeadline deadline)
    {
        ServedTable table = await FindAsync(name, follower.Incarnation, deadline);
        // The table was recreated at this leader site. Accept the write: the follower site will replicate the new table, and wait until the
        // write appears in it.
        if (table.Incarnation.Number > follower.Incarnation)
            return;
        if (table.Incarnation.Number < follower.Incarnation)
            throw DivergedError("the leader site has an older incarnation of the table than this site (an earlier table of the same name): "
                + $"{RollbackHint}");
        ITableReader reader = table.Group.Reader;
        // This node might merely lag within its site, so catch up before concluding that the follower site is ahead.
        if (reader.Revision < follower.Revision)
            await table.Group.BarrierBeforeWriteAsync(deadline);
        if (reader.Revision < follower.Revision)
            throw DivergedError(
                $"this site has revision {follower.Revision} of the table, but the leader site has only revision {reader.Revision}: "
                + $"{RollbackHint}");
        ChainHashLookup local = reader.ReadChainHash(follower.Revision);
        if (local.Found && local.Chain != follower.Chain)
            throw DivergedError(
                $"the leader site's changes up to revision {follower.Revision} differ from this site's: {RollbackHint}, "
                + "and has accepted other writes since");
    }

    private async Task<ServedTable> FindAsync(ByteString name, long incarnation, CallDeadline deadline)
    {
        ServedTable table = gate.GetWritable(tables.Get(name));
        if (table.Incarnation.Number >= incarnation)
            return table;
        // The follower site has a newer incarnation of the table. This node might just be lagging, so catch up and look again.
        await reconciled.CatchUpAsync(deadline);
        return gate.GetWritable(tables.Get(name));
    }

    private static ServerException DivergedError(string reason) =>
        ServerError.FailedPrecondition($"nothing was written, because {reason}. For details, run `regatta status` at this site")
            .ToException();
}
