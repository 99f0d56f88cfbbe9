using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Protocol.V1Ext;
using Regatta.Security.Connections;
using Regatta.Server.Catalogue;
using Regatta.Server.Health;
using Regatta.Server.Lifecycle;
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
    ILogger<TableRepairs> logger) : INodeFindingSource
{
    private static readonly TimeSpan ScrubRetryDelay = TimeSpan.FromMinutes(1);

    private readonly WakeAllSignal _damageFound = new();
    private readonly ConcurrentDictionary<long, FailedRepair> _failedRepairs = new();
    private readonly Backoff _backoff = NewBackoff();
    private volatile string? _scrubFailure;

    // An open table that this site may not have is neither read nor sent, and a snapshot replaces it if the site gets it back.
    private IEnumerable<GroupSpec> DamagedGroups =>
        groups.Repairs.DamagedGroups.Where(spec => !served.Snapshot.ExcludedByPlacement.Any(table => table.Group.GroupId == spec.GroupId));

    public int DamagedCount => DamagedGroups.Count();

    public static Backoff NewBackoff() => new(TimeSpan.FromMilliseconds(200), TimeSpan.FromSeconds(15), Random.Shared);

    public Task RunAsync(CancellationToken stopping)
    {
        groups.Repairs.DamageFound += _damageFound.Raise;
        return WorkLoop.RunAllAsync(
            [
                token => WorkLoop.RunAsync(RepairAllAsync, [_damageFound, served.TablesPublished], time, logger, token),
                token => WorkLoop.RunAsync(ScrubAsync, [], time, logger, token),
            ],
            stopping);
    }

    public IEnumerable<HealthFinding> GetFindings()
    {
        foreach (GroupSpec spec in DamagedGroups)
        {
            string subject = Describe(spec);
            string damage = groups.Repairs.GetDamage(spec.GroupId) ?? "";
            yield return _failedRepairs.TryGetValue(spec.GroupId, out FailedRepair? failed)
                ? HealthFindings.Of(
                    Kind.DiskFailing, $"{subject} is damaged, and the node has not got a good copy yet{failed.Advice}",
                    $"{failed.Error}; the damage: {damage}")
                : HealthFindings.Of(Kind.DiskFailing, $"{subject} is damaged, and is being repaired", damage);
        }

        if (_scrubFailure is { } failure)
            yield return HealthFindings.Of(Kind.Other, "the weekly check of the node's files cannot run", failure);
    }

    private static string Describe(GroupSpec spec) =>
        spec.GroupId == CatalogueKeys.CatalogueGroupId ? "the catalogue" : $"table '{spec.Name}'";

    private async Task<TimeSpan> RepairAllAsync(CancellationToken stopping)
    {
        if (DamagedGroups.Any() && directory.Repairs.GetBackoff(time.GetUtcNow()) is { Ticks: > 0 } backoff)
            return backoff;
        List<string> repaired = [];
        foreach (GroupSpec spec in DamagedGroups)
        {
            FailedRepair? previous = _failedRepairs.GetValueOrDefault(spec.GroupId);
            if (previous is null)
                LogDamaged(spec.Name, spec.GroupId, groups.Repairs.GetDamage(spec.GroupId));
            if (await RepairAsync(spec, stopping) is not { } error)
            {
                reconciler.Reopen(spec.GroupId);
                repaired.Add(Describe(spec));
                continue;
            }

            // Ever more rarely, because the advice asks every site.
            int attempts = (previous?.Attempts ?? 0) + 1;
            string advice;
            if (int.IsPow2(attempts))
            {
                LogNotRepaired(spec.Name, spec.GroupId, error);
                advice = await sources.GetAdviceAsync(spec, stopping);
            }
            else
            {
                advice = previous!.Advice;
            }

            _failedRepairs[spec.GroupId] = new FailedRepair(attempts, error, advice);
        }

        foreach (long groupId in _failedRepairs.Keys.Except(DamagedGroups.Select(static spec => spec.GroupId)))
            _failedRepairs.TryRemove(groupId, out _);
        // One incident can damage many tables, so a pass counts as one repair.
        if (repaired.Count > 0)
            directory.Repairs.Record(string.Join(", ", repaired), time.GetUtcNow());
        if (!_failedRepairs.IsEmpty)
            return _backoff.Next();
        _backoff.Reset();
        return Timeout.InfiniteTimeSpan;
    }

    private async Task<string?> RepairAsync(GroupSpec spec, CancellationToken stopping)
    {
        // No upstream sends a table that this site may not have, and its files were to be erased anyway.
        bool isClosed = !groups.TryGet(spec.GroupId, out _);
        if (isClosed && groups.PeerRpc.Nodes.Length == 1 && served.Snapshot.Placement?.Covers(spec.Name) == false)
            await groups.DropAsync(spec.GroupId, stopping);
        return await groups.Repairs.RepairAsync(spec.GroupId, sources.GetUpstream(spec), stopping);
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

    private sealed record FailedRepair(int Attempts, string Error, string Advice);
}
