using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Rocks;
using Regatta.Tables.Groups;
using Regatta.Tables.Repairs;
using Regatta.Tables.Snapshots;
using Regatta.Transport;

namespace Regatta.Tables.Hosting;

/// <summary>Tries each source for a damaged table in turn.</summary>
internal sealed partial class GroupRepairs(
    NodeDirectory directory, StorageEnvironment environment, GroupContext context, GroupSet groups, GroupLifecycle lifecycle,
    SnapshotFetchLimiter fetches) : IGroupRepairs
{
    // How often to read a table again that cannot be repaired. Its damaged file may have left the changelog since.
    private static readonly TimeSpan RecheckInterval = TimeSpan.FromHours(1);

    private readonly ILogger _logger = context.Loggers.CreateLogger<GroupRepairs>();
    private readonly Scrub _scrub = new(directory, context, groups);

    public event Action? DamageFound
    {
        add => lifecycle.DamageFound += value;
        remove => lifecycle.DamageFound -= value;
    }

    public IReadOnlyList<GroupSpec> DamagedGroups =>
        [.. groups.Slots.Where(static slot => slot.Damage is not null).Select(static slot => slot.Spec!).OrderBy(spec => spec.GroupId)];

    public string? GetDamage(long groupId) => groups.TryGetSlot(groupId, out GroupSlot? slot) ? slot.Damage : null;

    public Task<TimeSpan> ScrubAsync(CancellationToken cancellationToken) => _scrub.RunAsync(cancellationToken);

    public async Task<string?> RepairAsync(long groupId, RepairUpstream? upstream, CancellationToken cancellationToken)
    {
        if (!groups.TryGetSlot(groupId, out GroupSlot? slot) || slot is not { Damage: { } damage, Spec: { } spec })
            return null;
        slot.MayHaveLeftoverDownload = false;
        try
        {
            return await TrySourcesAsync(slot, spec, damage, upstream, cancellationToken).ConfigureAwait(false);
        }
        finally
        {
            slot.MayHaveLeftoverDownload = true;
        }
    }

    private async Task<string?> TrySourcesAsync(
        GroupSlot slot, GroupSpec spec, string damage, RepairUpstream? upstream, CancellationToken cancellationToken)
    {
        long groupId = spec.GroupId;
        using CancellationTokenSource linked =
            CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, slot.DropCancellation.Token);
        TableRepair repair =
            new(directory, environment, context, lifecycle, fetches, slot, SnapshotDownloadPaths.ForRepair(directory, groupId));
        List<string> errors = [];
        // The link between sites may be thin. So only the Raft leader uses it, and only if every peer answers that it has no good copy.
        bool needsUpstream = context.Members.IsSingleNode || slot.Group?.LeaderNodeId == context.NodeId;
        // Only the Raft leader is sure to have applied all that this node has.
        foreach (IPeer peer in context.Members.Peers.OrderByDescending(other => other.NodeId == slot.Group?.LeaderNodeId))
            await TryAsync($"node {peer.NodeId}", () => repair.RepairFromPeerAsync(peer, mayLag: false, linked.Token))
                .ConfigureAwait(false);
        foreach (IPeer peer in context.Members.Peers.Where(_ => slot.Group is null))
            await TryAsync($"node {peer.NodeId}", () => repair.RepairFromPeerAsync(peer, mayLag: true, linked.Token)).ConfigureAwait(false);
        TableRepair upstreamRepair =
            new(directory, environment, context, lifecycle, fetches, slot, SnapshotDownloadPaths.ForUpstreamRepair(directory, groupId));
        if (needsUpstream && upstream is not null)
            await TryAsync("the upstream site", () => upstreamRepair.FromUpstreamAsync(upstream, linked.Token)).ConfigureAwait(false);
        if (slot.Damage is not null)
            await Task.Run(() => RecheckDamage(slot), cancellationToken).ConfigureAwait(false);
        if (slot.Damage is not null)
            return errors.Count == 0 ? "this site has no other copy" : string.Join("; ", errors.Distinct());
        slot.DamageRecheckedAt = null;
        return null;

        async Task TryAsync(string source, Func<Task> attempt)
        {
            if (slot.Damage is null)
                return;
            try
            {
                await Task.Run(attempt, cancellationToken).ConfigureAwait(false);
                LogRepaired(spec.Name, groupId, source, damage);
            }
            catch (Exception e) when (!cancellationToken.IsCancellationRequested)
            {
                fetches.StopNodeOnSyncFailure(e);
                needsUpstream &= e is PeerCallException;
                errors.Add($"{source}: {e.Message}");
            }
        }
    }

    private void RecheckDamage(GroupSlot slot)
    {
        slot.DamageRecheckedAt ??= context.Time.GetTimestamp();
        if (slot.Group is null || context.Time.GetElapsedTime(slot.DamageRecheckedAt.Value) < RecheckInterval)
            return;
        slot.DamageRecheckedAt = null;
        try
        {
            slot.Storage!.Current.Verify();
        }
        catch (Exception e) when (e is StorageException or TableClosedException)
        {
            // The table still counts as damaged.
        }
    }

    [LoggerMessage(LogLevel.Warning, "Table {Table} (group {Group}) was repaired from {Source}. The damage: {Damage}")]
    private partial void LogRepaired(string table, long group, string source, string damage);
}
