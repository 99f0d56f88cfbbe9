using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Kv.Reads;

/// <summary>Keeps reads working while a restore or <c>import --replace</c> switches a table to new content. Thread-safe.</summary>
internal sealed class ReplacedTableReads(
    ServedTables tables, TableCatalogue catalogue, IGroupHost groups, ReadFreshnessGate freshness, CallDeadlinePool deadlines,
    TimeProvider time)
{
    private static readonly ReadRetry Retry =
        new(TimeSpan.FromMilliseconds(5), "the table was replaced, and this node has not opened the new one yet");

    /// <summary>Decides whether the old table may answer a read, while this node still fetches its replacement.</summary>
    /// <param name="source">The old table, or the target of its redirect.</param>
    /// <returns>What the read still needs from <c>source</c>, or null if it needs the replacement.</returns>
    public async ValueTask<FreshnessRequirement?> AdmitOldTableReadAsync(
        Call call, ServedTable replacement, ServedTable source, Query query, FreshnessRequirement requirement)
    {
        // Waiting for a revision or a watermark would not help, because the old table receives no more changes.
        bool isStaged = source.Group.Reader.RevisionScheme.IsStaged;
        if (Math.Max(requirement.MinRevision, query.Revision) > source.Group.Reader.Revision)
            return null;
        bool hasStalenessLimit = requirement.MaxStalenessMs > 0;
        if (hasStalenessLimit && (isStaged || !freshness.IsFreshEnough(requirement.MaxStalenessMs, source)))
            return null;

        if (requirement.Consistency == ReadConsistency.Local)
            return requirement;
        if (requirement.Consistency != ReadConsistency.Site || isStaged)
            return null;
        bool isLatest = await IsLatestAtSiteAsync(call, replacement, source);
        return isLatest ? requirement with { Consistency = ReadConsistency.Local } : null;
    }

    /// <param name="snapshot">The tables that this node served when the read began.</param>
    /// <returns>Null unless the read failed because its table was replaced while it ran.</returns>
    public ReadRetry? FindRetry(ServedTableSet snapshot, ByteString name, in FreshnessRequirement requirement, Exception failure)
    {
        bool isTransient = failure is TableClosedException or ServerException { Error.Kind: ErrorKind.Unavailable or ErrorKind.NoLeader };
        if (!isTransient || tables.CloseError is not null)
            return null;
        return WasReplaced(snapshot, name, requirement) ? Retry : null;
    }

    private bool WasReplaced(ServedTableSet snapshot, ByteString name, in FreshnessRequirement requirement)
    {
        if (requirement.ReplacedGroupId != 0)
            return tables.FindReplaced(name)?.Group.GroupId != requirement.ReplacedGroupId;
        return snapshot.TryGet(name.Span, out ServedTable? table) && catalogue.FindTombstone(table.Group.GroupId) is { ReplacedBy: > 0 };
    }

    /// <summary>
    /// Whether this node's copy of the old table has everything that a node of this site served before the call. No node serves the
    /// replacement below its first revision. If the site has switched, this waits until this node has too.
    /// </summary>
    private async Task<bool> IsLatestAtSiteAsync(Call call, ServedTable replacement, ServedTable old)
    {
        // A copy of a table of Go Regatta has no first revision. The old table's DeletionAwareGroup would fail the barrier below.
        if (replacement.FirstRevision == 0 || !groups.TryGet(old.Group.GroupId, out ITableGroup? oldGroup))
            return false;
        using CallDeadline deadline = deadlines.Start(call);
        await replacement.Group.ReadBarrierOrThrowAsync(deadline);
        if (replacement.Group.Reader.Revision < replacement.FirstRevision)
        {
            bool isOldTableCurrent = (await oldGroup.ReadBarrierAsync(deadline.Token)).Succeeded;
            if (isOldTableCurrent)
                return true;
        }

        await replacement.WaitForInitialSyncAsync(time, deadline.Token);
        return false;
    }
}
