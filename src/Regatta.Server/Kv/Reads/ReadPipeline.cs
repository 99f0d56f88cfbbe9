using Google.Protobuf;
using Regatta.RaftLog;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Readers;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Routing;
using Regatta.Server.Sites.Staleness;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// The entry point for every read, from any API and at any site. Authorizes and validates the read, waits until the data is as recent as
/// the client's session requires, and then reads locally or forwards the read to the leader site. Thread-safe.
/// </summary>
internal sealed class ReadPipeline(
    Authorizer access, HotKeys hotKeys, Sessions sessions, Router router, LocalReads local, IForwarder leaderSite, ServedTables tables,
    WriteGate gate, Freshness freshness, CatchUp catchUp, Traffic traffic, RingReads rings, CallDeadlines deadlines,
    ReaderFeedback feedback, ReplacedReads replacedReads, TimeProvider time)
{
    // How long a read waits for its revision to be replicated before it is forwarded to the leader site. If the revision is already on its
    // way, waiting is faster than forwarding.
    private static readonly TimeSpan ForwardAfter = TimeSpan.FromMilliseconds(100);

    // The default deadline of a count that has outlasted the usual one.
    private static readonly TimeSpan CountDeadline = TimeSpan.FromHours(1);

    private static readonly ServerError NotStreamable =
        new(ErrorKind.Unimplemented, "a streamed range cannot be sorted, or filtered by revision; use Range instead");

    /// <summary>
    /// Runs a query. For a paged query, returns the first page. A local read of one key completes on the caller's thread.
    /// </summary>
    /// <exception cref="ServerException">The read was refused, or could not be answered before the deadline.</exception>
    public async ValueTask<ReadResult> ExecuteAsync(Call call, ByteString table, Query query, Recency recency)
    {
        access.Authorize(call, table, query);
        Count(table, query);
        CallDeadline? retries = null;
        try
        {
            while (true)
            {
                TableSnapshot before = tables.Snapshot;
                (RingChoice? choice, Recency needed) = await ChooseAsync(call, table, query, recency);
                Task confirmed = Task.CompletedTask;
                try
                {
                    ByteString source = choice?.Ring is null ? table : choice.RingName;
                    needed = await PrepareAsync(call, table, choice, query, needed);
                    confirmed = rings.ConfirmAsync(call, choice, query, needed);
                    ReadResult result = needed.Consistency == ReadConsistency.Global || call.IsFromSite
                        ? await RouteAsync(call, source, query, needed)
                        : await local.ReadAsync(call, source, query, needed);
                    await confirmed;
                    rings.Verify(call, table, choice, query, needed, result.Header);
                    return Finish(call, table, choice, query, needed, result);
                }
                catch (Exception e) when (rings.ShouldRepeat(call, table, choice, e))
                {
                    await rings.PauseAsync(retries ??= deadlines.Start(call));
                }
                catch (Exception e) when (replacedReads.ShouldRepeat(before, table, needed, e))
                {
                    await replacedReads.PauseAsync(retries ??= deadlines.Start(call));
                }
                catch (ServerException e) when (e.Error.Kind == ErrorKind.DeadlineExceeded && query.IsCount()
                    && call.Deadline == DateTime.MaxValue && call.DefaultDeadline is null)
                {
                    // If a single key can be read in time, only the counting was slow. It continues where it stopped.
                    await ExecuteAsync(call, table, query.Probe(), recency);
                    call.DefaultDeadline = CountDeadline;
                }
                finally
                {
                    await confirmed.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
                }
            }
        }
        finally
        {
            retries?.Dispose();
        }
    }

    /// <summary>
    /// Sends all pages of a range, all at the same revision. Each page is read only after the previous one has been sent.
    /// </summary>
    /// <param name="query">A paged or a sorted range.</param>
    /// <param name="send">Sends a page. The call's session token is updated before the first page is sent.</param>
    public async Task<ReadOrigin> IterateAsync(
        Call call, ByteString table, Query query, Recency recency, Func<ReadResult, CancellationToken, Task> send)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredAccess.Of(table.ToStringUtf8(), query));
        if (query is Query.Sorted { Selection: { IsInKeyOrder: false } or { HasFilters: true } })
            throw NotStreamable.ToException();
        Count(table, query);
        using CallDeadline retries = deadlines.Start(call);
        bool hasSent = false;
        while (true)
        {
            TableSnapshot before = tables.Snapshot;
            (RingChoice? choice, Recency needed) = await ChooseAsync(call, table, query, recency);
            try
            {
                ByteString source = choice?.Ring is null ? table : choice.RingName;
                needed = await PrepareAsync(call, table, choice, query, needed);
                await rings.ConfirmAsync(call, choice, query, needed);
                if (query is not Query.Paged paged)
                {
                    await StreamAsync(call, source, (Query.Sorted)query, needed, SendAsync);
                    return default;
                }

                if (needed.Consistency == ReadConsistency.Global)
                    gate.ThrowIfHoldingWrites();
                return RingReads.Present(choice, await (router.Forwards(call) && needed.Consistency == ReadConsistency.Global
                    ? leaderSite.IterateAsync(Forwarded(call, source, query, needed), paged, needed.NamedRevision, SendAsync)
                    : local.IterateAsync(call, source, paged, needed, SendAsync)));
            }
            catch (Exception e) when (!hasSent && rings.ShouldRepeat(call, table, choice, e))
            {
                await rings.PauseAsync(retries);
            }
            catch (Exception e) when (!hasSent && replacedReads.ShouldRepeat(before, table, needed, e))
            {
                await replacedReads.PauseAsync(retries);
            }

            Task SendAsync(ReadResult page, CancellationToken cancellationToken)
            {
                reauthorize();
                if (!hasSent)
                    rings.Verify(call, table, choice, query, needed, page.Header);
                hasSent = true;
                return send(Finish(call, table, choice, query, needed, page), cancellationToken);
            }
        }
    }

    /// <summary>
    /// Streams a sorted range from this node's replica. For a global read, only one key is read at the leader site: the replica is recent
    /// enough once it has the revision of that reply.
    /// </summary>
    private async Task StreamAsync(
        Call call, ByteString table, Query.Sorted query, Recency recency, Func<ReadResult, CancellationToken, Task> send)
    {
        if (recency.Consistency == ReadConsistency.Global)
        {
            long newest = (await RouteAsync(call, table, query.Probe(), recency)).Header.Revision;
            recency = recency with { Consistency = ReadConsistency.Local, MinRevision = Math.Max(recency.MinRevision, newest) };
        }

        await local.StreamAsync(call, table, query.Selection, recency, send);
    }

    private void Count(ByteString table, Query query)
    {
        traffic.CountRead();
        hotKeys.Count(table, query);
    }

    private ReadResult Finish(Call call, ByteString table, RingChoice? choice, Query query, in Recency needed, ReadResult result)
    {
        // Revision 0 can mean that this site erased its copy while the read waited. Fail rather than return an empty result.
        if (result.Header.Revision == 0)
        {
            bool isErased = (choice?.Source ?? tables.Find(table))?.Group.Reader.IsErased == true;
            if ((tables.Snapshot.Exclusion(table.Span) ?? (isErased ? ServerError.TableClosed : null)) is { } error)
                throw error.ToException();
        }

        if (choice is not null)
            result = RingReads.Present(choice, result);
        sessions.ThrowIfGivenUp(call, table, needed);
        sessions.Note(call, table, result.Header);
        if (choice is not null)
            feedback.Read(call, choice.Table.Name, query, result);
        return result;
    }

    /// <returns>
    /// The ring to read from (null unless the table is staged), and how fresh the data must be to satisfy both the request and its session.
    /// </returns>
    private async ValueTask<(RingChoice?, Recency)> ChooseAsync(Call call, ByteString table, Query query, Recency recency)
    {
        if (recency.Consistency == ReadConsistency.Site)
            router.ThrowIfStalled(table);
        ServedTable? found = tables.Find(table);
        // A table that is missing here might just not have been replicated yet. Only the leader site knows whether it exists.
        if (found is null && (recency.MaxStalenessMs > 0 || (recency.MinRevision > 0 && call.AllowsForwarding)))
            recency = recency with { Consistency = ReadConsistency.Global };
        if (found is null && recency.Consistency != ReadConsistency.Local
            && (gate.IsLeaderSite || recency.Consistency == ReadConsistency.Site))
        {
            using CallDeadline deadline = deadlines.Start(call);
            found = await router.FindNewAsync(table, deadline);
        }

        if (found?.Replaced is not null && tables.FindReplaced(table) is { } replaced && rings.Choose(call, replaced) is var former
            && !call.IsFromSite && sessions.Allows(call, table, replaced)
            && await replacedReads.AdmitAsync(call, found, former?.Ring ?? replaced, query, recency) is { } left)
        {
            if (query is Query.Paged range)
                Validation.ThrowOnForm(table, range.Range);
            return (former, former?.Ring is null ? left with { ReplacedGroup = replaced.Group.GroupId } : left);
        }

        if (found is { Group.Reader.Staging.IsStaged: true })
            await rings.ConfirmStagedAsync(call, found, sessions.Claimed(call, table), Math.Max(recency.MinRevision, query.Revision));
        long seen = await sessions.BeginAsync(call, table);
        long least = Math.Max(recency.MinRevision, seen);
        if (query is Query.Paged paged)
        {
            Validation.ThrowOnForm(table, paged.Range);
            least = Math.Max(least, paged.Revision);
        }

        // Look the table up again: the session check might have waited for a newer table of the same name.
        if (call.Session is not null)
            found = tables.Find(table);
        if (found is null && least > 0 && recency.Consistency != ReadConsistency.Global && tables.Snapshot.Fault(table.Span) is null)
            found = await router.RunAsync(call, table, _ => new(tables.Find(table)), deadline => AwaitAsync(call, table, query, deadline));
        return (rings.Choose(call, found), recency with { MinRevision = least, NamedRevision = recency.MinRevision, SeenRevision = seen });
    }

    /// <summary>
    /// Waits for a missing table to be replicated to this node. Asks the leader site first, and throws if the table does not exist there.
    /// </summary>
    private async Task<ServedTable?> AwaitAsync(Call call, ByteString table, Query query, CallDeadline deadline)
    {
        ForwardedCall question = router.Prepare(call, table, comparesHistory: false) with { IgnoresSession = true };
        string why = "it exists at the leader site";
        try
        {
            await leaderSite.ReadAsync(question, query, minRevision: 0, deadline);
        }
        catch (ServerException e) when (e.Error.Kind is not (ErrorKind.TableNotFound or ErrorKind.NotLeaderSite))
        {
            why = $"the leader site has not said whether it exists ({e.Error.Message})";
        }

        bool IsKnown(NextChange next)
        {
            next.Of(tables.Published);
            return tables.Find(table) is not null || tables.Snapshot.Fault(table.Span) is not null;
        }

        return await NextChange.TryUntilAsync(IsKnown, time, deadline.Token)
            ? tables.Find(table)
            : throw deadline.NotArrived($"the table has not been replicated to this node yet, and {why}");
    }

    /// <summary>Decides whether this site can answer a read itself. May wait for the local copy of the table to catch up.</summary>
    /// <returns>
    /// The freshness requirement to use. The read is forwarded to the leader site only if the returned consistency is Global.
    /// </returns>
    private async ValueTask<Recency> PrepareAsync(Call call, ByteString table, RingChoice? choice, Query query, Recency recency)
    {
        if (choice is not null)
        {
            RingReads.Admit(call, choice, query, recency);
            // Fail now if the session's revision is from another ring, because this ring's table would never reach it.
            sessions.ThrowIfGivenUp(call, table, recency);
            table = choice.Ring is null ? table : choice.RingName;
        }

        if (recency.ReplacedGroup != 0)
            return recency;
        // A read at a specific revision gives the same result at every site, so there is no need to ask the leader site.
        if (query.Revision > 0 && query is Query.Paged)
            return gate.IsLeaderSite ? recency : recency with { Consistency = ReadConsistency.Local };
        if (query.Revision > 0 && recency.Consistency == ReadConsistency.Global
            && query.Revision <= tables.Find(table)?.Group.Reader.Revision)
            return recency with { Consistency = ReadConsistency.Site };

        bool lags = recency.Consistency != ReadConsistency.Global && !gate.IsLeaderSite && call.AllowsForwarding
            && !await CatchesUpAsync(table, recency, call.Cancellation);
        return lags ? recency with { Consistency = ReadConsistency.Global } : recency;
    }

    private ValueTask<ReadResult> RouteAsync(Call call, ByteString table, Query query, Recency recency) => router.RunAsync(
        call,
        table,
        deadline => local.WaitAndReadAsync(call, tables.Get(table), query, recency, deadline),
        deadline => ForwardAsync(call, table, query, recency, deadline));

    /// <summary>Forwards a read to the leader site.</summary>
    /// <remarks>
    /// etcd clients have no session token, so their reads take two extra steps. First, this site's history is compared with the leader
    /// site's to detect divergence. Second, this node holds the reply until it has applied the reply's revision, so that a later read
    /// cannot return older data.
    /// </remarks>
    private async Task<ReadResult> ForwardAsync(Call call, ByteString table, Query query, Recency recency, CallDeadline deadline)
    {
        ForwardedCall forwarded = Forwarded(call, table, query, recency).CheckCompares((query as Query.Transaction)?.Command);
        ReadResult result = await leaderSite.ReadAsync(forwarded, query, recency.NamedRevision, deadline);
        try
        {
            if (call.HasEtcdRules && !forwarded.IsToGoRegatta)
                await catchUp.WaitAsync(table, result.Header, deadline.Token);
            return result;
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.NotArrived($"the leader site has revision {result.Header.Revision} of the table, and this node does not");
        }
    }

    private ForwardedCall Forwarded(Call call, ByteString table, Query query, in Recency recency) =>
        router.Prepare(call, table, recency.ComparesHistory || !query.IsBasic()) with { SeenRevision = recency.SeenRevision };

    /// <summary>
    /// Waits briefly for this node to reach the read's minimum revision, and returns whether the node is fresh enough for the read. Returns
    /// false at once if the staleness bound is not met, because waiting for that would take as long as forwarding the read.
    /// </summary>
    private async ValueTask<bool> CatchesUpAsync(ByteString name, Recency recency, CancellationToken cancellationToken)
    {
        // If the table is unknown or damaged here, the read itself reports that.
        if (tables.Find(name) is not { } table)
            return true;
        if (!table.HasArrived)
            return false;
        if (recency.MaxStalenessMs > 0 && !freshness.IsMet(recency.MaxStalenessMs, table))
            return false;
        if (recency.MinRevision <= table.Group.Reader.Revision)
            return true;

        using TimeLimit limit = new(ForwardAfter, time, cancellationToken);
        try
        {
            await table.Group.WaitForRevisionAsync(recency.MinRevision, limit.Token);
            return true;
        }
        catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
        {
            return false;
        }
    }
}
