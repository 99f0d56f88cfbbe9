using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Protocol.V1Ext;
using Regatta.Security.Connections;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Lifecycle;
using Regatta.Server.Sites.Reports;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Operations.Repairs;

/// <summary>
/// Scrubs this node's tables, and repairs damaged ones for as long as it takes. Reports both to the health check. Thread-safe.
/// </summary>
internal sealed partial class TableRepairs(
    IGroupHost groups, ServedTables served, TableReconciler reconciler, RepairSources sources, NodeDirectory directory, TimeProvider time,
    ILogger<TableRepairs> logger)
{
    private static readonly TimeSpan ScrubRetryDelay = TimeSpan.FromMinutes(1);

    private readonly Signal _found = new();
    private readonly ConcurrentDictionary<long, FailedRepair> _failed = new();
    private readonly Backoff _backoff = NewBackoff();
    private volatile string? _scrubFailure;

    // An open table that this site may not have is neither read nor sent, and a snapshot replaces it if the site gets it back.
    private IEnumerable<GroupSpec> Damaged =>
        groups.Repairs.Damaged.Where(spec => !served.Snapshot.Excluded.Any(table => table.Group.GroupId == spec.GroupId));

    /// <summary>The number of tables on this node that wait for a repair, counting the catalogue.</summary>
    public int DamagedCount => Damaged.Count();

    /// <summary>Creates the delays between failed attempts.</summary>
    public static Backoff NewBackoff() => new(TimeSpan.FromMilliseconds(200), TimeSpan.FromSeconds(15), Random.Shared);

    public Task RunAsync(CancellationToken stopping)
    {
        groups.Repairs.DamageFound += _found.Raise;
        return WorkLoop.RunAllAsync(
            [
                token => WorkLoop.RunAsync(RepairAllAsync, [_found, served.Published], time, logger, token),
                token => WorkLoop.RunAsync(ScrubAsync, [], time, logger, token),
            ],
            stopping);
    }

    public IEnumerable<HealthFinding> Problems()
    {
        foreach (GroupSpec spec in Damaged)
        {
            string subject = Describe(spec);
            string damage = groups.Repairs.DamageOf(spec.GroupId) ?? "";
            yield return _failed.TryGetValue(spec.GroupId, out FailedRepair? failed)
                ? Findings.Of(
                    Kind.DiskFailing, $"{subject} is damaged, and the node has not got a good copy yet{failed.Advice}",
                    $"{failed.Obstacle}; the damage: {damage}")
                : Findings.Of(Kind.DiskFailing, $"{subject} is damaged, and is being repaired", damage);
        }

        if (_scrubFailure is { } failure)
            yield return Findings.Of(Kind.Other, "the weekly check of the node's files cannot run", failure);
    }

    private static string Describe(GroupSpec spec) =>
        spec.GroupId == CatalogueKeys.CatalogueGroup ? "the catalogue" : $"table '{spec.Name}'";

    private async Task<TimeSpan> RepairAllAsync(CancellationToken stopping)
    {
        if (Damaged.Any() && directory.Repairs.Backoff(time.GetUtcNow()) is { Ticks: > 0 } backoff)
            return backoff;
        List<string> repaired = [];
        foreach (GroupSpec spec in Damaged)
        {
            FailedRepair? before = _failed.GetValueOrDefault(spec.GroupId);
            if (before is null)
                LogDamaged(spec.Name, spec.GroupId, groups.Repairs.DamageOf(spec.GroupId));
            if (await RepairAsync(spec, stopping) is not { } obstacle)
            {
                reconciler.Reopen(spec.GroupId);
                repaired.Add(Describe(spec));
                continue;
            }

            // Ever more rarely, because the advice asks every site.
            int attempts = (before?.Attempts ?? 0) + 1;
            if (int.IsPow2(attempts))
                LogNotRepaired(spec.Name, spec.GroupId, obstacle);
            string advice = int.IsPow2(attempts) ? await sources.AdviseAsync(spec, stopping) : before!.Advice;
            _failed[spec.GroupId] = new FailedRepair(attempts, obstacle, advice);
        }

        foreach (long groupId in _failed.Keys.Except(Damaged.Select(static spec => spec.GroupId)))
            _failed.TryRemove(groupId, out _);
        // One incident can damage many tables, so a pass counts as one repair.
        if (repaired.Count > 0)
            directory.Repairs.Record(string.Join(", ", repaired), time.GetUtcNow());
        if (!_failed.IsEmpty)
            return _backoff.Next();
        _backoff.Reset();
        return Timeout.InfiniteTimeSpan;
    }

    private async Task<string?> RepairAsync(GroupSpec spec, CancellationToken stopping)
    {
        // No upstream sends a table that this site may not have, and its files were to be erased anyway.
        bool isClosed = !groups.TryGet(spec.GroupId, out _);
        if (isClosed && groups.Site.Nodes.Length == 1 && served.Snapshot.Placement?.Covers(spec.Name) == false)
            await groups.DropAsync(spec.GroupId, stopping);
        return await groups.Repairs.RepairAsync(spec.GroupId, sources.UpstreamOf(spec), stopping);
    }

    private async Task<TimeSpan> ScrubAsync(CancellationToken stopping)
    {
        try
        {
            _scrubFailure = null;
            return await groups.Repairs.ScrubAsync(stopping);
        }
        catch (Exception e) when (!stopping.IsCancellationRequested)
        {
            _scrubFailure = e.Message;
            return ScrubRetryDelay;
        }
    }

    [LoggerMessage(LogLevel.Error, "Table {Table} (group {GroupId}) is damaged: {Damage}")]
    private partial void LogDamaged(string table, long groupId, string? damage);

    [LoggerMessage(LogLevel.Warning, "Table {Table} (group {GroupId}) could not be repaired ({Obstacle}). The node tries again")]
    private partial void LogNotRepaired(string table, long groupId, string obstacle);

    private sealed record FailedRepair(int Attempts, string Obstacle, string Advice);
}
