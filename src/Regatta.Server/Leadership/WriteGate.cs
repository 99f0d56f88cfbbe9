using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.RaftLog;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;

namespace Regatta.Server.Leadership;

/// <summary>
/// Tells the data path whether it may write, by the rules of <see cref="RecoveryState"/>. Thread-safe. Admitting a write takes no lock
/// and allocates nothing.
/// </summary>
internal sealed class WriteGate(
    SiteLeadership leadership, TableCatalogue catalogue, WitnessLease lease, NodeDirectory directory, TimeProvider time)
{
    private readonly Lock _stepLock = new();
    private volatile RecoveryState _recovery = new();
    private volatile bool _isCopyIdKnown;

    public RecoveryState Recovery => _recovery;

    public bool IsLeaderSite => leadership.IsLeaderSite;

    /// <summary>Whether this site leads, this node has finished its startup check, and no site is ahead.</summary>
    public bool HasPassedStartup
    {
        get
        {
            (RecoveryState recovery, SiteState site) = (_recovery, leadership.Current);
            return site.IsLeaderSite && recovery.OldDataBlock(site) is null && !MustCheckHandover(recovery, site);
        }
    }

    /// <summary>See <see cref="RecoveryState.OldDataBlock"/>. Null at a follower site, where it holds nothing.</summary>
    public WriteBlockReason? StartupBlock => leadership.Current is { ClaimsLeadership: true } site ? _recovery.OldDataBlock(site) : null;

    public WriteBlockReason? SiteWideBlockReason => FindSiteBlock(_recovery, leadership.Current);

    /// <summary>Whether this is the leader site, but this node accepts no writes at all.</summary>
    public bool IsLeaderSiteWriteBlocked => IsLeaderSite && SiteWideBlockReason is not null;

    public bool CanWrite(ServedTable table) => IsLeaderSite && FindBlock(table) is null;

    /// <exception cref="ServerException">The table accepts no writes here (<see cref="ErrorKind.NotLeaderSite"/>).</exception>
    public void ThrowUnlessWritable(ServedTable table)
    {
        if (FindBlock(table) is { } reason)
            throw ToException(reason, reason is WriteBlockReason.AwaitingBreak ? $"table '{table.Name}'" : "the leader site");
    }

    /// <inheritdoc cref="ThrowUnlessWritable"/>
    public ServedTable GetWritable(ServedTable table)
    {
        ThrowUnlessWritable(table);
        return table;
    }

    /// <summary>Call this before changing the catalogue for a client.</summary>
    /// <exception cref="ServerException">See <see cref="IsLeaderSiteWriteBlocked"/>.</exception>
    public void ThrowIfHoldingWrites()
    {
        if (IsLeaderSite && SiteWideBlockReason is { } reason)
            throw ToException(reason, "the leader site");
    }

    /// <summary>Whether this node must change nothing, because its site might have started from copies that lack this handover.</summary>
    public bool MustCheckHandover(RecoveryState recovery, SiteState site)
    {
        bool mayBeRestored = !_isCopyIdKnown || directory.CopyId != 0;
        return mayBeRestored && recovery.AwaitsHandoverCheck(site);
    }

    /// <summary>Call this once the node has asked its peers, and has inherited a copy id if they have one.</summary>
    public void OnCopyIdKnown()
    {
        _isCopyIdKnown = true;
        leadership.Changed.Raise();
    }

    /// <summary>Only the recovery driver applies other events than <see cref="RecoveryEvent.NewerDataFound"/>.</summary>
    public void Apply(RecoveryEvent recoveryEvent)
    {
        bool hasOpened;
        lock (_stepLock)
        {
            bool wasBlocked = _recovery.StartupBlock is not null || recoveryEvent is RecoveryEvent.HandoverChecked;
            _recovery = _recovery.Step(recoveryEvent);
            hasOpened = wasBlocked && _recovery.StartupBlock is null;
        }

        if (hasOpened || recoveryEvent is RecoveryEvent.NewerDataFound)
            leadership.Changed.Raise();
    }

    public TableEpochState EpochStateOf(ServedTable table)
    {
        long? floor = catalogue.FindBreakFloor(table.Incarnation);
        return SiteLeadership.EpochStateOf(table) with
        {
            IsErased = table.Group.Reader.IsErased,
            IsCreatedBeforeRecovery = floor is not null,
            BreakFloor = floor ?? 0,
            LastBreakRevision = table.Group.Reader.Break.Revision,
        };
    }

    /// <summary>
    /// Awaits a client's write, then checks that this site still holds its lease from the witnesses. If the lease has expired and is not
    /// renewed in time, the outcome is unknown, because another site might have been promoted without the write.
    /// </summary>
    [AsyncMethodBuilder(typeof(PoolingAsyncValueTaskMethodBuilder<>))]
    public async ValueTask<ProposalOutcome> AwaitAndConfirmWitnessLeaseAsync(ValueTask<ProposalOutcome> proposal, CallDeadline deadline)
    {
        ProposalOutcome outcome = await proposal;
        if (outcome.Result is null or NotLeaderSiteResult || await WaitForWitnessLeaseAsync(deadline))
            return outcome;
        return new ProposalOutcome(Result: null, GroupFailure.Unknown, "the leader site has lost its lease (its witnesses' permission to "
            + "accept writes)");
    }

    /// <summary>
    /// Advances a table from revision 0 to 1, because etcd treats revision 0 as "not set". Does nothing unless this site accepts writes to
    /// the table. If several nodes do this at once, the revision still advances only once.
    /// </summary>
    public async ValueTask EnsureFirstRevisionAsync(ServedTable table, CallDeadline deadline)
    {
        if (table.Group.Reader.Revision > 0 || !CanWrite(table))
            return;
        ProposalOutcome outcome = await table.Group.ProposeAsync(
            new ReplicatedBatch(table.Incarnation, 0, [new DummyCommand()]), deadline.Token);
        if (outcome.Result is null)
            throw RaftErrors.FromProposal(outcome, deadline);
    }

    private async ValueTask<bool> WaitForWitnessLeaseAsync(CallDeadline deadline)
    {
        try
        {
            if (lease.IsValid)
                return true;
            await leadership.Changed.WaitUntilAsync(() => lease.IsValid || !IsLeaderSite, time, deadline.Token);
            return lease.IsValid && IsLeaderSite;
        }
        catch (Exception e) when (e is OperationCanceledException or TableClosedException)
        {
            // The client's write is already committed, so do not rethrow: the client would be told that nothing was written.
            return e is TableClosedException && lease.IsValidCached;
        }
    }

    private static ServerException ToException(WriteBlockReason reason, string subject)
    {
        if (reason is WriteBlockReason.NotLeaderSite or WriteBlockReason.AwaitingEpoch)
            return ServerError.NotLeaderSite.ToException();
        string message = $"{subject} is {reason.Describe()}; {RaftErrors.NotAppliedMessage}";
        return (ServerError.NotLeaderSite with { Message = message }).ToException();
    }

    private WriteBlockReason? FindBlock(ServedTable table)
    {
        // Read the recovery first. Its block ends after a change of the role or the catalogue, which the later reads must include.
        (RecoveryState recovery, SiteState site) = (_recovery, leadership.Current);
        return FindSiteBlock(recovery, site) ?? RecoveryState.GetTableWriteBlock(site, EpochStateOf(table));
    }

    private WriteBlockReason? FindSiteBlock(RecoveryState recovery, SiteState site)
    {
        if (site.IsLeaderSite && MustCheckHandover(recovery, site))
            return recovery.OldDataBlock(site) ?? new WriteBlockReason.AskingSites([]);
        return recovery.SiteBlock(site, lease.IsValidFor(site.AppliedEpoch), lease.HasMissedWitnessConfig);
    }
}
