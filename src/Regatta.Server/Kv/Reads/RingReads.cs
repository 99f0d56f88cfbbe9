using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Lifecycle;
using Regatta.Server.Sites.Staleness;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// The checks that a read of a staged table needs. A read chooses its ring without waiting, so the choice may be outdated. The read is
/// then repeated. Thread-safe.
/// </summary>
/// <remarks>See docs/design/decisions/0051-appendix.md.</remarks>
internal sealed class RingReads(
    RingAlias alias, ServedTables tables, TableCatalogue catalogue, TableReconciler reconciler, SiteLeadership leadership,
    Freshness freshness, CallDeadlines deadlines, TimeProvider time)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(20);

    // No other error of a read has this kind, so a follower site also recognizes it in the leader site's answer.
    private static readonly ServerError NeedsRing =
        new(ErrorKind.Aborted, "the table uses staged releases, and this read needs the table of this site's ring");

    /// <summary>Another site names its ring itself. If it names the staged table, it does not have its ring yet.</summary>
    /// <returns>Null unless the table is staged.</returns>
    public RingChoice? Choose(Call call, ServedTable? table) =>
        alias.Resolve(table) is not { } choice ? null : call.IsFromSite ? choice with { Ring = null } : choice;

    /// <summary>
    /// After <c>release remove</c> a table uses all revisions, and to a lagging node they look like those of other rings. So it catches up
    /// before it refuses one that is later than the next step of the staged table.
    /// </summary>
    public Task ConfirmStagedAsync(Call call, ServedTable table, long seen, long named)
    {
        return !call.IsFromSite && (IsInDoubt(seen) || IsInDoubt(named)) ? CatchUpAsync(call, table) : Task.CompletedTask;

        bool IsInDoubt(long revision) =>
            revision - Staging.Stride > table.Group.Reader.Revision && alias.Resolve(table)?.IsForeign(revision) == true;
    }

    /// <summary>Call this before the read.</summary>
    /// <exception cref="ServerException">The chosen table cannot answer it.</exception>
    public static void Admit(Call call, RingChoice choice, Query query, in Recency recency)
    {
        if (choice.IsForeign(query.Revision) && !call.IsFromSite)
            throw ServerError.OtherRing(query.Revision).ToException();
        if (choice.Ring is not null)
            return;
        long needed = Math.Max(recency.MinRevision, query.Revision);
        bool isAhead = choice.Awaits(needed) || (call.IsFromSite && choice.IsForeign(needed));
        if (isAhead || (NeedsLatest(query, recency) && choice.Table.Group.Reader.Revision != choice.Since))
            throw NeedsRing.ToException();
    }

    /// <summary>Waits until the choice of the ring is as recent as the read has to be. May run at the same time as the read.</summary>
    public Task ConfirmAsync(Call call, RingChoice? choice, Query query, in Recency recency) =>
        choice is null || !NeedsLatest(query, recency) ? Task.CompletedTask
        : choice.Ring is not null ? ConfirmPlanAsync(call, choice.Table, recency)
        : recency.Consistency == ReadConsistency.Site && !leadership.Accepts(choice.Table) ? ConfirmMissingAsync(call, choice)
        : Task.CompletedTask;

    /// <summary>Call this after the read and its confirmation.</summary>
    /// <exception cref="ServerException">The answer comes from the wrong table.</exception>
    public void Verify(Call call, ByteString name, RingChoice? choice, Query query, in Recency recency, in ReplyHeader answer)
    {
        // The revision rules out that the table was staged meanwhile, which saves most reads a lookup.
        if (choice is null && (answer.Revision % Staging.Stride != 0 || recency.ReplacedGroup != 0))
            return;
        if (HasChanged(call, name, choice) || (choice is not null && answer.GroupId != choice.Source.Group.GroupId)
            || (choice is { Ring: null } && NeedsLatest(query, recency) && answer.Revision != choice.Since))
            throw NeedsRing.ToException();
    }

    /// <summary>Turns the source's answer into an answer of the staged table.</summary>
    public static ReadResult Present(RingChoice choice, in ReadResult answer)
    {
        long revision = choice.Shown(answer.Header.Revision);
        return answer with
        {
            Header = choice.Table.Header(revision),
            Txn = answer.Txn is { } txn && txn.Revision != revision ? txn with { Revision = revision } : answer.Txn,
            Origin = Present(choice, answer.Origin),
        };
    }

    /// <summary>Once the rings may differ from the staged table, its staleness says nothing about them.</summary>
    public static ReadOrigin Present(RingChoice? choice, ReadOrigin origin) =>
        choice is { Ring: null } && choice.Table.Group.Reader.Revision != choice.Since ? origin with { Staleness = null } : origin;

    /// <summary>Whether a read has failed only because it asked the wrong table.</summary>
    public bool ShouldRepeat(Call call, ByteString name, RingChoice? choice, Exception failure) =>
        failure is ServerException or TableClosedException && !call.IsFromSite && (failure as ServerException)?.Error.Kind switch
        {
            ErrorKind.Aborted => true,
            ErrorKind.TableNotFound => choice?.Ring is not null,
            // The session's token has been reset, and the client must learn that.
            ErrorKind.FailedPrecondition => false,
            _ => HasChanged(call, name, choice),
        };

    /// <summary>Waits before a read is repeated.</summary>
    /// <exception cref="ServerException">The deadline has passed.</exception>
    public async Task PauseAsync(CallDeadline deadline)
    {
        await Task.Delay(RetryDelay, time, deadline.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (deadline.Token.IsCancellationRequested)
            throw deadline.NotArrived(NeedsRing.Message);
    }

    private static bool NeedsLatest(Query query, in Recency recency) =>
        query.Revision == 0 && (recency.Consistency != ReadConsistency.Local || recency.MaxStalenessMs > 0);

    private bool HasChanged(Call call, ByteString name, RingChoice? choice) =>
        Choose(call, choice?.Table ?? tables.Find(name))?.Source != choice?.Source;

    private async Task CatchUpAsync(Call call, ServedTable table)
    {
        try
        {
            await ConfirmPlanAsync(call, table, new Recency(ReadConsistency.Global));
        }
        catch (ServerException e) when (e.Error.Kind == ErrorKind.Unavailable)
        {
            throw ServerError.Unavailable("this node lacks the revision, and cannot catch up with the leader site now; try again")
                .ToException();
        }
    }

    private async Task ConfirmPlanAsync(Call call, ServedTable table, Recency read)
    {
        // A staleness bound of 1 ms forces a follower site to ask the leader site.
        Recency plan = read.Consistency != ReadConsistency.Global ? read with { MinRevision = 0 }
            : leadership.Accepts(table) ? new Recency(ReadConsistency.Site)
            : new Recency(ReadConsistency.Local, MaxStalenessMs: 1);
        using CallDeadline deadline = deadlines.Start(call);
        await freshness.WaitAsync(plan, table, deadline);
    }

    /// <summary>A follower site pulls each table separately, so another node may serve a ring that is ahead of the staged table.</summary>
    private async Task ConfirmMissingAsync(Call call, RingChoice choice)
    {
        using CallDeadline deadline = deadlines.Start(call);
        await catalogue.Group.BarrierAsync(deadline);
        ServedTable? ring = reconciler.IsCurrent ? tables.Find(choice.RingName) : throw NeedsRing.ToException();
        if (ring is null)
            return;
        await ring.Group.BarrierAsync(deadline);
        if (ring.Group.Reader.Revision > 0)
            throw NeedsRing.ToException();
    }
}
