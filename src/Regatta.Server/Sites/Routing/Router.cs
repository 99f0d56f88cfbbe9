using Google.Protobuf;
using Regatta.Replication.Freshness;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Lifecycle;

namespace Regatta.Server.Sites.Routing;

/// <summary>
/// Routes calls that only the leader site can answer: runs them here if this is the leader site, and forwards them otherwise. While the
/// leader site changes, no site accepts the call; it is then retried until its deadline. Thread-safe.
/// </summary>
internal sealed class Router(
    SiteLeadership leadership, ServedTables tables, TableCatalogue catalogue, FollowerHistoryCheck historyCheck, Authorizer access,
    TableReconciler reconciler, CallDeadlines deadlines, TimeProvider time)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(20);

    /// <summary>Whether the call is to be forwarded.</summary>
    /// <exception cref="ServerException">Another site has forwarded it here by mistake, and has to look for the leader site.</exception>
    public bool Forwards(Call call) => !leadership.Leads && (call.IsFromSite ? throw ServerError.NotLeaderSite.ToException() : true);

    /// <param name="table">The table that the call waits for; empty if it only changes the catalogue.</param>
    /// <param name="here">Runs the call at this site.</param>
    /// <param name="there">Forwards it.</param>
    public async ValueTask<T> RunAsync<T>(
        Call call, ByteString table, Func<CallDeadline, ValueTask<T>> here, Func<CallDeadline, Task<T>> there)
    {
        using CallDeadline deadline = deadlines.Start(call);
        while (true)
        {
            try
            {
                if (Forwards(call))
                    return await there(deadline);
                // Also for a table that this site lacks: its successor may have created it.
                leadership.ThrowIfHeld();
                if ((tables.Find(table) ?? await FindNewAsync(table, deadline)) is { HasArrived: false } coming)
                    await coming.WaitForArrivalAsync(time, deadline.Token);
                if (call.FollowedState is { } theirs)
                    await historyCheck.ThrowUnlessSharedAsync(table, theirs, deadline);
                return await here(deadline);
            }
            catch (ServerException e) when (e.Error.Kind == ErrorKind.NotLeaderSite && !call.IsFromSite)
            {
                await PauseAsync(table, deadline);
                if (deadline.Token.IsCancellationRequested)
                    throw;
            }
        }
    }

    /// <summary>
    /// Looks again for a table that this node lacks. Another node, or the former leader site, may have confirmed its creation already.
    /// </summary>
    /// <returns>Null: this site does not serve it.</returns>
    public async Task<ServedTable?> FindNewAsync(ByteString table, CallDeadline deadline)
    {
        tables.ThrowIfClosed();
        if (!table.IsEmpty)
            await reconciler.CatchUpAsync(deadline);
        return tables.Find(table);
    }

    /// <summary>Prepares a call for <see cref="IForwarder"/>.</summary>
    /// <param name="comparesHistory">The leader site must refuse the call if it never had this site's state of the table.</param>
    public ForwardedCall Prepare(Call call, ByteString table, bool comparesHistory = true)
    {
        tables.ThrowIfClosed();
        tables.ThrowIfExcluded(table);
        FollowedState? state = null;
        bool isToGo = catalogue.FollowsGoRegatta;
        // This site may have been promoted since the call was routed, and still has the address of Go Regatta.
        if (leadership.Leads)
            throw ServerError.NotLeaderSite.ToException();
        if (comparesHistory && !isToGo && tables.Find(table) is { } here)
            state = leadership.IsCurrent(here) ? StateOf(here) : throw NotCurrent(here).ToException();
        return new ForwardedCall(call, table, catalogue.History, access.CallerOf(call), state) { IsToGoRegatta = isToGo };
    }

    /// <summary>As <see cref="Prepare"/>, for a call that administers the table. The leader site checks its own tables.token.</summary>
    public ForwardedCall PrepareAdmin(Call call, ByteString table, bool comparesHistory) =>
        Prepare(call, table, comparesHistory) with { IgnoresSession = true, TablesToken = access.HasRules ? null : call.BearerToken };

    /// <summary>A new leader site waits until the table has begun its epoch. Another site is asked again after a backoff.</summary>
    private Task PauseAsync(ByteString name, CallDeadline deadline)
    {
        NextChange next = new();
        next.Of(leadership.Changed, tables.Published);
        bool awaitsTable = leadership.Leads && tables.Find(name) is { } table && !leadership.HasBegun(table, next);
        return next.WaitAsync(awaitsTable ? NextChange.Unsignalled : RetryDelay, time, deadline.Token);
    }

    private static ServerError NotCurrent(ServedTable table) => table.HasArrived
        ? ServerError.NotLeaderSite
        : ServerError.NotLeaderSite with { Message = $"{table.NotArrived}; {Failures.NothingHappened}" };

    /// <summary>Null: this node may have a different state than its site.</summary>
    private static FollowedState? StateOf(ServedTable table)
    {
        while (table.Group.Withheld is null)
        {
            // Null: the changelog was compacted past the revision since it was read.
            if (FreshnessWatermark.Of(table.Group.Reader, timestamp: 0) is { } now)
                return new FollowedState(table.Incarnation.Number, now.Revision, now.Chain);
        }

        return null;
    }
}
