using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// Directs reads of a staged table to this site's ring table. This node's knowledge of the rings can be out of date, so the choice is
/// verified after the read, and the read is retried if it used the wrong table. Thread-safe.
/// </summary>
/// <remarks>See docs/design/decisions/0051-appendix.md.</remarks>
internal sealed class RingReadRouter(
    RingAlias alias, ServedTables tables, TableCatalogue catalogue, ReconciledTables reconciled, WriteGate gate,
    ReadFreshnessGate freshness, CallDeadlinePool deadlines, TimeProvider time)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(20);

    // This error causes the read to be retried. It is the only read error of kind Aborted, so a follower site can also recognize it in a
    // reply from the leader site.
    private static readonly ServerError RingNotReadyError = new(
        ErrorKind.Aborted,
        "the table uses staged releases, and this node does not yet have the latest data released to its site's ring; try again");

    /// <summary>A read that another site forwarded uses the table that it names, because that site has already chosen.</summary>
    /// <returns>Null unless the table is staged.</returns>
    public StagedReadSource? Choose(Call call, ServedTable? table)
    {
        if (alias.Resolve(table) is not { } choice)
            return null;
        if (call.IsFromSite)
            return choice with { RingTable = null };
        return choice;
    }

    /// <summary>
    /// Confirms that the table is still staged, by waiting for this node to catch up with the leader site. Does so only if the client's
    /// revision is far ahead of the local table and seems to belong to another ring.
    /// </summary>
    /// <remarks>
    /// While a table is staged, each ring uses its own subset of revision numbers. After <c>release remove</c>, the table is no longer
    /// staged and can use any number. A node that has not seen the removal yet would mistake a valid revision for another ring's.
    /// </remarks>
    public Task ConfirmStagedAsync(Call call, ServedTable table, long sessionRevision, long requestedRevision)
    {
        if (!call.IsFromSite && (NeedsConfirmation(sessionRevision) || NeedsConfirmation(requestedRevision)))
            return TryRefreshPlanAsync(call, table);
        return Task.CompletedTask;

        bool NeedsConfirmation(long revision) =>
            revision - StagedRevisionScheme.RevisionStride > table.Group.Reader.Revision
            && alias.Resolve(table)?.IsFromOtherRing(revision) == true;
    }

    /// <summary>Call this before the read.</summary>
    /// <exception cref="ServerException">
    /// The client asked for another ring's revision, or the staged table itself was chosen although the read needs a ring's copy of it.
    /// </exception>
    public static void ValidateSourceBeforeRead(Call call, StagedReadSource choice, Query query, in FreshnessRequirement requirement)
    {
        if (choice.IsFromOtherRing(query.Revision) && !call.IsFromSite)
            throw ServerError.OtherRing(query.Revision).ToException();
        if (choice.RingTable is not null)
            return;
        long minRevision = Math.Max(requirement.MinRevision, query.Revision);
        bool isAhead = choice.IsAwaitingRing(minRevision) || (call.IsFromSite && choice.IsFromOtherRing(minRevision));
        if (isAhead || (NeedsLatest(query, requirement) && choice.Table.Group.Reader.Revision != choice.StagedSinceRevision))
            throw RingNotReadyError.ToException();
    }

    /// <summary>
    /// Waits until this node's release plan, or other state that <c>Choose</c> relied on, is as fresh as the read requires.
    /// <c>VerifySourceAfterRead</c> can then tell whether the right table was chosen. This method can run concurrently with the read.
    /// </summary>
    public Task WaitForFreshRoutingAsync(Call call, StagedReadSource? choice, Query query, in FreshnessRequirement requirement)
    {
        if (choice is null || !NeedsLatest(query, requirement))
            return Task.CompletedTask;
        if (choice.RingTable is not null)
            return ConfirmPlanAsync(call, choice.Table, requirement);
        if (requirement.Consistency == ReadConsistency.Site && !gate.CanWrite(choice.Table))
            return ConfirmRingMissingAsync(call, choice);
        return Task.CompletedTask;
    }

    /// <summary>
    /// Checks that the table that served a read (the one that the client named, or a ring's copy of it) is still the right choice. For
    /// example, staging may have been turned on during the read. Call this after both the read and <c>WaitForFreshRoutingAsync</c> have
    /// completed.
    /// </summary>
    /// <exception cref="ServerException">The choice was out of date, so the read must be retried.</exception>
    public void VerifySourceAfterRead(
        Call call, ByteString name, StagedReadSource? choice, Query query, in FreshnessRequirement requirement, in ReplyHeader header)
    {
        // Fast path for a table that was not staged when the read began. A staged table uses only revisions that are multiples of
        // StagedRevisionScheme.RevisionStride, so an answer with any other revision was read while the table was still not staged.
        if (choice is null && (header.Revision % StagedRevisionScheme.RevisionStride != 0 || requirement.ReplacedGroupId != 0))
            return;
        if (HasSourceChanged(call, name, choice) || (choice is not null && header.GroupId != choice.Source.Group.GroupId)
            || (choice is { RingTable: null } && NeedsLatest(query, requirement) && header.Revision != choice.StagedSinceRevision))
            throw RingNotReadyError.ToException();
    }

    /// <summary>Rewrites a result from a ring table so that it appears to come from the staged table that the client named.</summary>
    public static ReadResult ToClientView(StagedReadSource choice, in ReadResult result)
    {
        long revision = choice.ToClientRevision(result.Header.Revision);
        ReplyHeader header = choice.Table.Header(revision);
        return result with
        {
            // A result from the leader site can be from a later epoch than this node's table.
            Header = header with { ForcedEpoch = Math.Max(header.ForcedEpoch, result.Header.ForcedEpoch) },
            Txn = result.Txn is { } txn && txn.Revision != revision ? txn with { Revision = revision } : result.Txn,
            Origin = ClearStalenessIfNotFromRing(choice, result.Origin),
        };
    }

    /// <summary>
    /// Marks a read's staleness as unknown if the result might not be what this site's ring should see. That is the case if the read was
    /// not redirected to the ring's own table, and the staged table has changed since staging began.
    /// </summary>
    public static ReadOrigin ClearStalenessIfNotFromRing(StagedReadSource? choice, ReadOrigin origin)
    {
        if (choice is { RingTable: null } && choice.Table.Group.Reader.Revision != choice.StagedSinceRevision)
            return origin with { Staleness = null };
        return origin;
    }

    /// <summary>Whether the read might have gone to the wrong table, because this node's ring state can be out of date.</summary>
    public bool ShouldRetry(Call call, ByteString name, StagedReadSource? choice, Exception failure) =>
        failure is ServerException or TableClosedException && !call.IsFromSite && (failure as ServerException)?.Error.Kind switch
        {
            ErrorKind.Aborted => true,
            ErrorKind.TableNotFound => choice?.RingTable is not null,
            // This error can mean that the client's session was reset, as after a recovery. A retry would hide that from the client.
            ErrorKind.FailedPrecondition => false,
            _ => HasSourceChanged(call, name, choice),
        };

    /// <exception cref="ServerException">The deadline has passed.</exception>
    public async Task DelayRetryAsync(CallDeadline deadline)
    {
        await Task.Delay(RetryDelay, time, deadline.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (deadline.Token.IsCancellationRequested)
            throw deadline.NotArrivedError(RingNotReadyError.Message);
    }

    private static bool NeedsLatest(Query query, in FreshnessRequirement requirement) =>
        query.ReportsLatestRevision && (requirement.Consistency != ReadConsistency.Local || requirement.MaxStalenessMs > 0);

    private bool HasSourceChanged(Call call, ByteString name, StagedReadSource? choice) =>
        Choose(call, choice?.Table ?? tables.Find(name))?.Source != choice?.Source;

    private async Task TryRefreshPlanAsync(Call call, ServedTable table)
    {
        try
        {
            await ConfirmPlanAsync(call, table, new FreshnessRequirement(ReadConsistency.Global));
        }
        catch (ServerException e) when (e.Error.Kind == ErrorKind.Unavailable)
        {
            throw ServerError.Unavailable(
                "this node does not have the revision that the request or its session needs, "
                + "and cannot catch up with the leader site now; try again")
                .ToException();
        }
    }

    private async Task ConfirmPlanAsync(Call call, ServedTable table, FreshnessRequirement read)
    {
        // A staleness bound of 1 ms forces a follower site to ask the leader site.
        FreshnessRequirement plan = read.Consistency != ReadConsistency.Global ? read with { MinRevision = 0 }
            : gate.CanWrite(table) ? new FreshnessRequirement(ReadConsistency.Site)
            : new FreshnessRequirement(ReadConsistency.Local, MaxStalenessMs: 1);
        using CallDeadline deadline = deadlines.Start(call);
        await freshness.WaitAsync(plan, table, deadline);
    }

    /// <summary>
    /// Called when this node reads a staged table directly because it lacks its ring's copy. Confirms that no other node of the site has
    /// that copy either, since such a node could already be serving newer data. Otherwise, throws so that the read is retried.
    /// </summary>
    private async Task ConfirmRingMissingAsync(Call call, StagedReadSource choice)
    {
        using CallDeadline deadline = deadlines.Start(call);
        await catalogue.Group.ReadBarrierOrThrowAsync(deadline);
        ServedTable? ring = reconciled.IsCurrent ? tables.Find(choice.RingTableName) : throw RingNotReadyError.ToException();
        if (ring is null)
            return;
        await ring.Group.ReadBarrierOrThrowAsync(deadline);
        if (ring.Group.Reader.Revision > 0)
            throw RingNotReadyError.ToException();
    }
}
