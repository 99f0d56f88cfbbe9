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
    /// <exception cref="ServerException">
    /// Another site forwarded the call here, but this is not the leader site. The sender must look for the right one.
    /// </exception>
    public bool Forwards(Call call) => !leadership.Leads && (call.IsFromSite ? throw ServerError.NotLeaderSite.ToException() : true);

    /// <param name="table">The table that the call waits for; empty if it only changes the catalogue.</param>
    /// <param name="here">Runs the call at this site.</param>
    /// <param name="there">Forwards the call to the leader site.</param>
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
                // Check for suspended writes before looking up the table: a table that is missing here might exist at a newer leader site.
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
    /// <returns>Null if this site does not serve the table.</returns>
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
        Caller caller = call.StepsRunAs ?? access.CallerOf(call);
        return new ForwardedCall(call, table, catalogue.History, caller, state) { IsToGoRegatta = isToGo };
    }

    /// <summary>As <see cref="Prepare"/>, for a call that administers the table. The leader site checks its own tables.token.</summary>
    public ForwardedCall PrepareAdmin(Call call, ByteString table, bool comparesHistory) =>
        Prepare(call, table, comparesHistory) with { IgnoresSession = true, TablesToken = access.HasRules ? null : call.BearerToken };

    /// <summary>
    /// Waits before a retry: at a new leader site until the table has entered the new epoch, otherwise for a short delay.
    /// </summary>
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

    /// <summary>
    /// Returns the table's revision and chain hash for the leader site's divergence check. Null if this node's copy might differ from the
    /// rest of its site.
    /// </summary>
    private static FollowedState? StateOf(ServedTable table)
    {
        while (table.Group.Withheld is null)
        {
            // Retry on null, which means that the changelog was compacted past the revision just after it was read.
            if (FreshnessWatermark.Of(table.Group.Reader, timestamp: 0) is { } now)
                return new FollowedState(table.Incarnation.Number, now.Revision, now.Chain);
        }

        return null;
    }
}
