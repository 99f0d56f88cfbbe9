using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Replication.Routing;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Features.Releases.Redirects;

/// <summary>
/// This node's knowledge of the rings can be out of date. So this class verifies after a read of a staged table that it used this site's
/// ring table, and has the read retried if it did not. Thread-safe.
/// </summary>
/// <remarks>See docs/design/releases.md#what-readers-see.</remarks>
internal sealed class RingRedirectCheck(
    RingAlias alias, ServedTables tables, TableCatalogue catalogue, ReconciledTables reconciled, WriteGate gate,
    ReadFreshnessGate freshness, SessionConsistency sessions, CallDeadlinePool deadlines) : IRedirectCheck
{
    private static readonly ReadRetry Retry = new(TimeSpan.FromMilliseconds(20), RingRedirect.RingNotReadyError.Message);

    /// <summary>
    /// Confirms that the table is still staged, by waiting for this node to catch up with the leader site. Does so only if the client's
    /// revision is far ahead of the local table and seems to belong to another ring.
    /// </summary>
    /// <remarks>
    /// While a table is staged, each ring uses its own subset of revision numbers. After <c>release remove</c>, the table is no longer
    /// staged and can use any number. A node that has not seen the removal yet would mistake a valid revision for another ring's.
    /// </remarks>
    public Task RefreshIfDoubtfulAsync(Call call, ByteString name, ServedTable table, long requestedRevision)
    {
        if (!table.Group.Reader.RevisionScheme.IsStaged || call.IsFromSite)
            return Task.CompletedTask;
        if (IsDoubtful(table, sessions.GetTokenRevision(call, name)) || IsDoubtful(table, requestedRevision))
            return TryRefreshPlanAsync(call, table);
        return Task.CompletedTask;
    }

    public Task ConfirmAsync(Call call, ReadRedirect? redirect, Query query, in FreshnessRequirement requirement)
    {
        if (redirect is null || !RingRedirect.NeedsLatest(query, requirement))
            return Task.CompletedTask;
        if (redirect.Target is not null)
            return ConfirmPlanAsync(call, redirect.Table, requirement);
        if (requirement.Consistency == ReadConsistency.Site && !gate.CanWrite(redirect.Table))
            return ConfirmRingMissingAsync(call, redirect);
        return Task.CompletedTask;
    }

    public void VerifyAfterRead(
        Call call, ByteString name, ReadRedirect? redirect, Query query, in FreshnessRequirement requirement, in ReplyHeader header)
    {
        if (redirect is null && !IsStillUnstaged(call, name, requirement, header))
            throw RingRedirect.RingNotReadyError.ToException();
        if (redirect is not null && !IsStillRightRing(call, name, redirect, query, requirement, header))
            throw RingRedirect.RingNotReadyError.ToException();
    }

    public ReadRetry? FindRetry(Call call, ByteString name, ReadRedirect? redirect, Exception failure)
    {
        if (call.IsFromSite || failure is not (ServerException or TableClosedException))
            return null;
        bool mayBeWrongTable = (failure as ServerException)?.Error.Kind switch
        {
            ErrorKind.Aborted => true,
            ErrorKind.TableNotFound => redirect?.Target is not null,
            // This error can mean that the client's session was reset, as after a recovery. A retry would hide that from the client.
            ErrorKind.FailedPrecondition => false,
            _ => HasSourceChanged(call, name, redirect),
        };
        return mayBeWrongTable ? Retry : null;
    }

    private bool IsDoubtful(ServedTable table, long revision)
    {
        bool isFarAhead = revision - StagedRevisionScheme.RevisionStride > table.Group.Reader.Revision;
        return isFarAhead && alias.Resolve(table)?.IsForeignRevision(revision) == true;
    }

    /// <summary>Staging may have been turned on during the read.</summary>
    private bool IsStillUnstaged(Call call, ByteString name, in FreshnessRequirement requirement, in ReplyHeader header)
    {
        // The fast path. A staged table uses only revisions that are multiples of the stride, so an answer with any other revision was read
        // while the table was still not staged.
        if (header.Revision % StagedRevisionScheme.RevisionStride != 0 || requirement.ReplacedGroupId != 0)
            return true;
        return !HasSourceChanged(call, name, redirect: null);
    }

    private bool IsStillRightRing(
        Call call, ByteString name, ReadRedirect redirect, Query query, in FreshnessRequirement requirement, in ReplyHeader header)
    {
        if (HasSourceChanged(call, name, redirect) || header.GroupId != redirect.Source.Group.GroupId)
            return false;
        if (redirect.Target is not null || !RingRedirect.NeedsLatest(query, requirement))
            return true;
        // The staged table has answered for the ring. Both have the same content only at the revision at which staging began.
        return header.Revision == redirect.Table.Group.Reader.RevisionScheme.StagedSinceRevision;
    }

    private bool HasSourceChanged(Call call, ByteString name, ReadRedirect? redirect) =>
        alias.FindRedirectFor(call, redirect?.Table ?? tables.Find(name))?.Source != redirect?.Source;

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
        FreshnessRequirement plan = GetPlanRequirement(table, read);
        using CallDeadline deadline = deadlines.Start(call);
        await freshness.WaitAsync(plan, table, deadline);
    }

    private FreshnessRequirement GetPlanRequirement(ServedTable table, in FreshnessRequirement read)
    {
        if (read.Consistency != ReadConsistency.Global)
            return read with { MinRevision = 0 };
        if (gate.CanWrite(table))
            return new FreshnessRequirement(ReadConsistency.Site);
        // A staleness bound of 1 ms forces a follower site to ask the leader site.
        return new FreshnessRequirement(ReadConsistency.Local, MaxStalenessMs: 1);
    }

    /// <summary>
    /// Called when this node reads a staged table directly because it lacks its ring's copy. Confirms that no other node of the site has
    /// that copy either, since such a node could already be serving newer data. Otherwise, throws so that the read is retried.
    /// </summary>
    private async Task ConfirmRingMissingAsync(Call call, ReadRedirect redirect)
    {
        using CallDeadline deadline = deadlines.Start(call);
        await catalogue.Group.ReadBarrierOrThrowAsync(deadline);
        if (!reconciled.IsCurrent)
            throw RingRedirect.RingNotReadyError.ToException();
        if (tables.Find(redirect.TargetName) is not { } ring)
            return;
        await ring.Group.ReadBarrierOrThrowAsync(deadline);
        if (ring.Group.Reader.Revision > 0)
            throw RingRedirect.RingNotReadyError.ToException();
    }
}
