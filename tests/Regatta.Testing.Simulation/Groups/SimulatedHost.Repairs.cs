using Regatta.Core;
using Regatta.Core.Codecs;
using Regatta.Storage;
using Regatta.Tables;
using Regatta.Tables.Repairs;
using Regatta.Testing.Tables;

namespace Regatta.Testing.Simulation.Groups;

// Takes the steps of GroupRepairs and TableRepair without files. Their own code compares the histories.
internal sealed partial class SimulatedHost : IGroupRepairs
{
    private const string OtherHistory = "its history does not contain this node's";

    // A node knows of damage only in the tables that it has tried to open.
    private readonly SortedDictionary<long, GroupSpec> _specs = [];

    public event Action? DamageFound;

    public IGroupRepairs Repairs => this;

    public IReadOnlyList<GroupSpec> DamagedGroups => [.. _specs.Values.Where(spec => Disk.Damage.ContainsKey(spec.GroupId))];

    public string? GetDamage(long groupId) =>
        _specs.ContainsKey(groupId) && Disk.Damage.ContainsKey(groupId) ? $"tables/{groupId}: block checksum mismatch." : null;

    public void OnDamage() => machine.After(TimeSpan.Zero, () => DamageFound?.Invoke());

    public Task<TimeSpan> ScrubAsync(CancellationToken cancellationToken) => Task.FromResult(Timeout.InfiniteTimeSpan);

    public async Task<string?> RepairAsync(long groupId, RepairUpstream? upstream, CancellationToken cancellationToken)
    {
        while (Disk.AreRepairsHeld)
            await UseDiskAsync(cancellationToken);
        SimulatedGroup? group = _groups.GetValueOrDefault(groupId);
        List<string> obstacles = [];
        foreach (long peer in Nodes.Remove(nodeId).OrderByDescending(other => other == group?.LeaderNodeId))
            await TryAsync($"node {peer}", spec => FromPeerAsync(spec, group, peer, mayLag: false, cancellationToken));
        foreach (long peer in Nodes.Remove(nodeId).Where(_ => group is null))
            await TryAsync($"node {peer}", spec => FromPeerAsync(spec, group, peer, mayLag: true, cancellationToken));
        if (Nodes.Length == 1 && upstream is not null)
            await TryAsync("the upstream site", spec => FromUpstreamAsync(spec, group, upstream, cancellationToken));
        return GetDamage(groupId) is null ? null : string.Join("; ", obstacles.Distinct().DefaultIfEmpty("this site has no other copy"));

        async Task TryAsync(string source, Func<GroupSpec, Task> attempt)
        {
            if (GetDamage(groupId) is null)
                return;
            try
            {
                ThrowUnlessSnapshotFits(_specs[groupId]);
                await attempt(_specs[groupId]);
            }
            catch (Exception e) when (!cancellationToken.IsCancellationRequested)
            {
                obstacles.Add($"{source}: {e.Message}");
            }
            finally
            {
                group?.SuspendApplying(false);
            }
        }
    }

    private static MemoryTableStore Open(MemoryState state) => new(state.Position.Incarnation) { State = state };

    private static bool Contains(MemoryState snapshot, AppliedState own)
    {
        bool? contains = own.Revision == 0 ? true : RepairRules.SnapshotContainsState(Open(snapshot), own);
        return contains == false ? throw new IOException(OtherHistory) : contains == true;
    }

    private MemoryState CopyOf(long groupId) => _groups.GetValueOrDefault(groupId)?.Replica.Store.State ?? Disk.Tables[groupId].Flushed;

    private MemoryState CheckpointOf(long groupId) =>
        _groups.ContainsKey(groupId) && GetDamage(groupId) is { } damage ? throw new StorageCorruptionException(damage) : StateOf(groupId);

    private async Task FromPeerAsync(GroupSpec spec, SimulatedGroup? group, long peer, bool mayLag, CancellationToken token)
    {
        await FetchAsync();
        if (group?.LeaderNodeId == nodeId)
            await group.MoveLeaderAsync(peer, token);
        group?.SuspendApplying(true);
        AppliedState own = CopyOf(spec.GroupId).Position;
        MemoryState snapshot = await FetchAsync();
        bool lags = snapshot.Position.Index < own.Index;
        if (lags && !mayLag)
            throw new IOException($"it has not reached index {own.Index}");
        await InstallAsync(spec, own, snapshot, !lags && Contains(snapshot, own), token);

        async Task<MemoryState> FetchAsync()
        {
            await UseDiskAsync(token);
            return Reaches(peer) ? cluster.Hosts[peer].CheckpointOf(spec.GroupId) : throw new IOException("it cannot be reached");
        }
    }

    private async Task FromUpstreamAsync(GroupSpec spec, SimulatedGroup? group, RepairUpstream upstream, CancellationToken token)
    {
        AppliedState known = CopyOf(spec.GroupId).Position;
        var files = upstream.CreateSnapshotCall(known.Epoch);
        long min = await upstream.VerifyHistory(known, token) ?? throw new IOException(OtherHistory);
        await Snapshots.FetchAsync(files, min, machine, token);
        group?.SuspendApplying(true);
        AppliedState own = CopyOf(spec.GroupId).Position;
        LogEntry[] unflushed = group is null && cluster.Logs.TryGetValue(spec.GroupId, out SharedLog? log) ? log.After(own.Index) : [];
        AppliedState last = unflushed.Aggregate(own, static (state, entry) => state with
        {
            Index = state.Index + 1,
            Term = entry.Term,
            Revision = new EntryReader(entry.Payload).GetMaxRevisionAfter(state.Incarnation, state.Revision),
        });
        HandoverPosition? handover = unflushed.Aggregate(
            default(HandoverPosition?), (position, entry) => HandoverPosition.After(position, new EntryReader(entry.Payload), own));
        MemoryState snapshot = await Snapshots.FetchAsync(files, Math.Max(min, handover?.Revision ?? last.Revision), machine, token);
        AppliedState state = snapshot.Position;
        if (state.Incarnation != spec.Incarnation)
            throw new InvalidDataException($"The snapshot is of the incarnation {state.Incarnation}.");
        bool isContained = Contains(snapshot, own) && last.Revision == own.Revision;
        if (!isContained && unflushed.Any(entry => UnflushedLog.HasConflict(new EntryReader(entry.Payload), last, Open(snapshot))))
            throw new IOException(OtherHistory);
        if (state.Epoch < handover?.Epoch)
            throw new IOException("it lacks this site's last writes before the handover");
        if (!isContained && state.Epoch != last.Epoch && group is not null)
            throw new IOException("the table must first follow the new leader site");
        if (await upstream.VerifyHistory(state, token) is not { } valid || valid > state.Revision)
            throw new IOException("it has aborted a release or changed its history during the transfer");
        MemoryState rebased = snapshot.At(state with { Index = last.Index, Term = last.Term, IsPendingDeleteOrReplace = false });
        await InstallAsync(spec, own, rebased, isContained, token);
    }

    private async Task InstallAsync(GroupSpec spec, AppliedState own, MemoryState snapshot, bool isContained, CancellationToken token)
    {
        TimeSpan decided = Scheduler.Now;
        await UseDiskAsync(token);
        if (GetDamage(spec.GroupId) is null || CopyOf(spec.GroupId).Position != own)
            throw new IOException("the table has changed during the repair");
        if (!isContained)
            Disk.Quarantine(spec.GroupId, CopyOf(spec.GroupId), new(spec.Name, 1, 0, 0, machine.GetUtcNow()));
        StoredTable before = Disk.Tables[spec.GroupId];
        Disk.Damage.Remove(spec.GroupId);
        _groups.GetValueOrDefault(spec.GroupId)?.Restart(snapshot, isContained);
        Disk.Tables[spec.GroupId] = new StoredTable(snapshot, before.LoggedAfter(snapshot))
        {
            HasGoneBack = snapshot.Position.Index < own.Index,
        };
        applied(new AppliedEntry(spec, before.Logged.Position, Open(snapshot), IsSnapshot: true, decided) { IsRepair = true });
    }
}
