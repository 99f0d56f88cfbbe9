using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;

namespace Regatta.Server.Promotions;

/// <summary>
/// At a new leader site, ends the restores, imports and replacements that its promotion has interrupted. It keeps no state: the catalogue
/// says what is left to do. It runs on every node, and each change is conditional, so one of them wins.
/// </summary>
/// <remarks>See docs/design/storage.md#a-promotion-during-a-restore.</remarks>
internal sealed partial class InterruptedRestoreResolver(
    TableCatalogue catalogue, ServedTables served, SiteLeadership leadership, WriteGate gate, InitialSyncStore arrivals,
    CallDeadlinePool deadlines, TimeProvider time, ILogger<InterruptedRestoreResolver> logger)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(250);

    public Task RunAsync(CancellationToken stopping) =>
        WorkLoop.RunAsync(ResolveAsync, [served.TablesPublished, leadership.Changed], time, logger, stopping);

    private async Task<TimeSpan> ResolveAsync(CancellationToken stopping)
    {
        if (!leadership.IsLeaderSite || catalogue.Epoch.Number == 0)
            return Timeout.InfiniteTimeSpan;
        CatalogueState state = catalogue.Read();
        PendingRestore[] abandoned = [.. state.Restores.Where(restore => restore.IsBefore(catalogue.Epoch))];
        CatalogueTable[] undecided = [.. state.Tables.Where(static table => table.FallbackGroupId > 0)];
        if (abandoned.Length + undecided.Length == 0)
            return Timeout.InfiniteTimeSpan;
        // On old disks, a write would fork the catalogue.
        if (gate.SiteWideBlockReason is not null)
            return RetryDelay;
        using CallDeadline deadline = deadlines.StartUnlimited(stopping);
        foreach (PendingRestore restore in abandoned)
        {
            if ((await catalogue.AbortRestoreAsync(restore, deadline.Token)).ResultOrThrow<TxnResult>(deadline).Succeeded)
                LogCancelled(restore.Name);
        }

        foreach (CatalogueTable table in undecided)
            await ChooseTableAsync(table, deadline);
        return RetryDelay;
    }

    /// <summary>Gives the name back to the old table, unless the new one has arrived since the promotion's plan.</summary>
    private async Task ChooseTableAsync(CatalogueTable entry, CallDeadline deadline)
    {
        if (served.Snapshot.Find(entry.IncarnationNumber) is not { } replacement)
            return;
        // A node that gets the new table after this barrier sees the fallback in the catalogue, and keeps the old table.
        await replacement.Group.BarrierBeforeWriteAsync(deadline);
        if (replacement.HasReplacementContent)
        {
            arrivals.RecordTargets([(entry.GroupId, replacement.Group.Reader.Revision)]);
            await TryCommitAsync(TableCatalogue.CreateUpdateCommand(entry with { FallbackGroupId = 0 }), deadline);
            return;
        }

        // Leave it to a node that has the old table. If there is none, the next forced promotion reports the table as missing.
        if (replacement.ReadablePredecessor?.Group.GroupId != entry.FallbackGroupId)
            return;
        if (catalogue.CreateFallbackCommand(entry) is { } fallback && await TryCommitAsync(fallback, deadline))
            LogFellBack(entry.Name);
    }

    private async Task<bool> TryCommitAsync(TxnCommand change, CallDeadline deadline) =>
        (await catalogue.Group.ProposeAsync(change, deadline.Token)).ResultOrThrow<TxnResult>(deadline).Succeeded;

    [LoggerMessage(LogLevel.Warning, "Restore or import of table {Table} was cancelled by a promotion; repeat it at this site")]
    private partial void LogCancelled(string table);

    [LoggerMessage(LogLevel.Warning,
        "Table {Table} continues from before its latest restore or replacement, because no reachable site had the new table")]
    private partial void LogFellBack(string table);
}
