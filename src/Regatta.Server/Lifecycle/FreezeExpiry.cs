using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;

namespace Regatta.Server.Lifecycle;

/// <summary>
/// At the leader site, ends the freezes that nobody renews, and cancels the restores that needed them. It runs on every node, and each
/// change is conditional, so one of them wins.
/// </summary>
internal sealed partial class FreezeExpiry(
    TableCatalogue catalogue, TableFreezes freezes, TableFreezer freezer, ServedTables served, SiteLeadership leadership, WriteGate gate,
    TimeProvider time, ILogger<FreezeExpiry> logger)
{
    private static readonly TimeSpan Ttl = TimeSpan.FromSeconds(15);
    private static readonly TimeSpan CheckInterval = TimeSpan.FromSeconds(1);

    // For each freeze's latest renewal: how long this node has seen it while the catalogue accepted writes.
    private Dictionary<(long Id, long ModRevision), TimeSpan> _ages = [];
    private long _checkedAt;

    public Task RunAsync(CancellationToken stopping) =>
        WorkLoop.RunAsync(CheckAsync, [served.TablesPublished, leadership.Changed], time, logger, stopping);

    private async Task<TimeSpan> CheckAsync(CancellationToken stopping)
    {
        if (!leadership.IsLeaderSite || (freezes.All.IsEmpty && FindUnfrozenRestores().Length == 0))
            return Timeout.InfiniteTimeSpan;
        // Without a quorum, or while the site holds writes, no freeze can be renewed.
        if (gate.SiteWideBlockReason is not null || !(await catalogue.Group.ReadBarrierAsync(stopping)).Succeeded)
            return CheckInterval;
        AdvanceAges();
        foreach ((FreezeRecord freeze, long modRevision) in freezes.All)
        {
            bool hasExpired = _ages.GetValueOrDefault((freeze.Id, modRevision)) >= Ttl;
            bool isOrphan = freeze.Epoch < catalogue.Epoch.Number || freezer.HasAbandoned(freeze);
            if (!hasExpired && !isOrphan)
                continue;
            TxnCommand expiry = TableFreezes.CreateExpireCommand(freeze.Id, modRevision);
            if ((await catalogue.Group.ProposeAsync(expiry, stopping)).Result is TxnResult { Succeeded: true })
                LogExpired(freeze.NodeId);
        }

        foreach (PendingRestore restore in FindUnfrozenRestores())
            await catalogue.AbortRestoreAsync(restore, stopping);
        return CheckInterval;
    }

    /// <summary>Reads the restores first. A freeze is stored before its restore, so one that is missing afterwards has ended.</summary>
    private PendingRestore[] FindUnfrozenRestores() =>
        [.. catalogue.Read(CatalogueState.ReadRestores).Where(restore => restore.FreezeId != 0 && freezes.Find(restore.FreezeId) is null)];

    /// <summary>A check that comes late counts like one in time, because the renewals may have been delayed as well.</summary>
    private void AdvanceAges()
    {
        TimeSpan elapsed = TimeSpan.FromTicks(Math.Min(time.GetElapsedTime(_checkedAt).Ticks, CheckInterval.Ticks));
        _checkedAt = time.GetTimestamp();
        _ages = freezes.All.Select(static freeze => (freeze.Record.Id, freeze.ModRevision)).ToDictionary(
            static renewal => renewal, renewal => _ages.TryGetValue(renewal, out TimeSpan age) ? age + elapsed : TimeSpan.Zero);
    }

    [LoggerMessage(LogLevel.Warning, "Restore or import at node {NodeId} was interrupted; its tables accept writes again")]
    private partial void LogExpired(long nodeId);
}
