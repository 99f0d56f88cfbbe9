using Regatta.Core;
using Regatta.Core.Apply;
using Regatta.Core.Codecs;
using Regatta.Tables;
using Regatta.Tables.State;
using Regatta.Testing.Tables;

namespace Regatta.Testing.Simulation.Groups;

/// <summary>A node's state of one table: the real state machine over a store in memory.</summary>
internal sealed class Replica : ICommandResultSink
{
    private readonly SimulatedHost _host;
    private TableStateMachine _machine;
    private CommandResult? _result;
    private bool _isMaintenanceDue;

    public Replica(SimulatedHost host, GroupSpec spec)
    {
        (_host, Spec, Store) = (host, spec, new MemoryTableStore(spec.Incarnation) { KeepsHistory = true });
        if (host.Disk.Tables.TryGetValue(spec.GroupId, out StoredTable? stored))
            Store.State = stored.Flushed;
        else
            Flush();
        _machine = new TableStateMachine(Store, host.SiteId);
    }

    public GroupSpec Spec { get; set; }

    public MemoryTableStore Store { get; }

    public AppliedState Applied => Store.State.Position;

    public long? PurgedThrough { get; private set; }

    public void Purge(long through)
    {
        Store.DeleteHistory(through);
        Flush();
        PurgedThrough = through;
    }

    public ViewWithChainHash OpenView() => new(((ITableReader)Store).OpenView(), Applied.Chain);

    public void Flush() => _host.Disk.Tables[Spec.GroupId] =
        new StoredTable(Store.State, _host.Disk.Tables.GetValueOrDefault(Spec.GroupId)?.LoggedAfter(Store.State) ?? Store.State);

    public CommandResult? Apply(LogEntry entry, bool wantsResult)
    {
        AppliedState before = Applied;
        InstallCommand? install = EntryReader.ReadInstall(entry.Payload);
        bool installs = install?.Advances(before) == true;
        if (installs)
            Install(install!, before.Index + 1, entry.Term);
        else
            _machine.Apply(
                [new CommittedEntry(before.Index + 1, entry.Term, install is null ? entry.Payload : default, wantsResult ? this : null)]);
        StoredTable stored = _host.Disk.Tables[Spec.GroupId];
        _host.Disk.Tables[Spec.GroupId] = stored with { Logged = stored.LoggedAfter(Store.State) };
        _host.Scheduler.Trace(_host.Machine.Name, Spec.Name, Applied.Revision);
        _host.Applied(new AppliedEntry(Spec, before, Store, installs, entry.Proposed) { Command = entry.Command });
        ScheduleMaintenance();
        return install is null ? _result : new ReplicatedResult(Applied.Revision, installs);
    }

    public void Replace(MemoryState state, bool endsViews)
    {
        PurgedThrough = null;
        Store.Replace(state, endsViews);
        _machine = new TableStateMachine(Store, _host.SiteId);
        Flush();
    }

    void ICommandResultSink.SetResultAt(int position, CommandResult result) => _result = result;

    private void Install(InstallCommand install, long index, long term)
    {
        MemoryTableStore next = new(Spec.Incarnation);
        MemoryState state = install.IsErasure
            ? next.State.At(next.State.Position with { Compacted = Applied.Revision })
            : _host.Snapshots[install.FilesHash];
        next.State = state.At(state.Position with { Index = index, Term = term, IsPendingDeleteOrReplace = false });
        SiteEpoch epoch = Applied.Epoch;
        bool isOwnEpoch = epoch.Number == 0 ? _host.LeadsFirstEpoch : epoch.Site == _host.SiteId;
        ReplacedHistory? surplus = ReplacedHistory.FindLostRevisions(Spec.Name, Store, next, isOwnEpoch, _host.Machine.GetUtcNow());
        if (surplus is not null)
            _host.Disk.Quarantine(Spec.GroupId, Store.State, surplus);
        _host.Disk.Damage.Remove(Spec.GroupId);
        Replace(next.State, endsViews: surplus is not null || install.IsErasure);
    }

    private void ScheduleMaintenance()
    {
        if (!_isMaintenanceDue)
            _host.Machine.After(_host.Options.MaintenanceInterval, Maintain);
        _isMaintenanceDue = true;
    }

    private void Maintain()
    {
        _isMaintenanceDue = false;
        if (Store.IsClosed)
            return;
        long? pinned = _host.Pins.GetOldestRevision(Spec.GroupId);
        if (_host.Options.Changelog.Revisions is { } kept)
            Store.CompactChangelog(kept, pinned ?? long.MaxValue);
        if (pinned is not null)
            ScheduleMaintenance();
        if (Spec.FlushesEagerly || _host.Scheduler.Random.Next(4) == 0)
            Flush();
    }
}

/// <summary>A node has applied one entry of a table's log. After a crash it may apply the entry again.</summary>
/// <param name="Store">The state after it; valid only during the event.</param>
/// <param name="Proposed">In virtual time. After a crash, even the first node to apply the entry may do so much later.</param>
public readonly record struct AppliedEntry(GroupSpec Table, AppliedState Before, ITableStore Store, bool IsSnapshot, TimeSpan Proposed)
{
    /// <summary>It is no entry, but a snapshot that has replaced a damaged copy.</summary>
    public bool IsRepair { get; init; }

    /// <summary>The object that was proposed; null: there was no proposal.</summary>
    public TableCommand? Command { get; init; }
}
