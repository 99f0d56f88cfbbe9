using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Checks;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Tables;
using Presence = Regatta.Protocol.V1Ext.RevisionAtSite.Types.Presence;

namespace Regatta.Server.Features.Purges;

/// <summary>
/// Starts the purge of a table's history from all sites, and lists the places that might still hold that history. See
/// docs/design/storage.md#purging-history. Thread-safe.
/// </summary>
internal sealed class HistoryPurgeAdmin(
    Authorizer access, AccessPolicyCache policies, TableCatalogue catalogue, ReconciledTables reconciled, ServedTables served,
    WriteGate gate, SiteHealthQueries reports, RevisionPropagationCheck revisions, CallDeadlinePool deadlines)
{
    private static readonly ServerError NotLeaderSiteError =
        ServerError.FailedPrecondition(
            "a purge cannot be started at a follower site; use a node of the leader site, which purges the table's history at all sites");

    public async Task<PurgeResponse> PurgeAsync(Call call, PurgeRequest request)
    {
        access.Authorize(call, RequiredAccess.Admin(request.Table));
        call.AuditDetail = $"through revision {request.Through}{(request.DryRun ? ", dry run" : "")}";
        access.CheckTablesToken(call);
        served.ThrowIfClosed();
        gate.ThrowIfHoldingWrites();
        if (!gate.IsLeaderSite)
            throw NotLeaderSiteError.ToException();
        using CallDeadline deadline = deadlines.Start(call);
        while (true)
        {
            await reconciled.CatchUpAsync(deadline);
            ServedTable? table = await GetPurgeableTableAsync(request, deadline);
            PurgeOrder[] orders = catalogue.Read(PurgeOrder.ReadAll);
            PurgeOrder? previous = orders.FirstOrDefault(order => order.Table == request.Table);
            PurgeOrder next = new(request.Table, table?.Incarnation.Number ?? 0, table is null ? 0 : (long)request.Through, Guid.NewGuid());
            bool wasRequested = previous?.Incarnation == next.Incarnation && previous.Through >= next.Through;
            if (wasRequested)
                next = next with { Through = previous!.Through };
            if (!request.DryRun && !await TryWriteAsync(next.ToReplaceTxn(previous), deadline))
                continue;

            PurgeResponse reply = new() { Through = (ulong)next.Through, WasOrdered = wasRequested };
            if (table is not null)
                reply.Revision = (ulong)table.Group.Reader.Revision;
            if (request.DryRun && wasRequested)
                reply.Remnants.AddRange(await FindRemnantsAsync(next, orders[^1].Id, call.Cancellation));
            else
                reply.Remnants.AddRange(ListRemnants(next, next.Id, differing: []));
            return reply;
        }
    }

    /// <returns>The table to purge, or null if it has been deleted.</returns>
    private async Task<ServedTable?> GetPurgeableTableAsync(PurgeRequest request, CallDeadline deadline)
    {
        string name = request.Table;
        CatalogueState state = catalogue.Read();
        bool isDeleted = !state.HasTable(name) && catalogue.WasDeleted(name);
        ServedTable? table = isDeleted ? null : served.Get(ByteString.CopyFromUtf8(name));
        if (table is not null)
            await gate.GetWritable(table).Group.BarrierBeforeWriteAsync(deadline);
        if (table is { Group.Reader.RevisionScheme.IsStaged: true } || HasDraftOrRing(state, name))
        {
            throw ServerError.FailedPrecondition(
                $"cannot purge table '{name}': it uses staged releases, which keep old values for rollbacks; "
                + $"first turn off staged releases with `regatta release remove {StagedTableNames.TableOf(name)}`").ToException();
        }

        if (table is { IsReadOnlyForImport: true } || state.Restores.Any(restore => restore.Name == name))
            throw ServerError.FailedPrecondition(
                $"cannot purge table '{name}' while it is being restored or imported; try again when that has finished").ToException();
        if (table is not null && ValidateRevision(table, request) is { } error)
            throw ServerError.Invalid(error).ToException();
        return table;
    }

    private static bool HasDraftOrRing(CatalogueState state, string name) =>
        state.TablesIncludingRestores.Any(other => other.FinalName != name && StagedTableNames.TableOf(other.FinalName) == name);

    private static string? ValidateRevision(ServedTable table, PurgeRequest request)
    {
        ITableReader reader = table.Group.Reader;
        ulong through = request.Through;
        if (!request.HasThrough)
            return $"name the last revision to purge, such as the one that deleted the value; the table is at {reader.Revision}";
        if (through == 0)
            return null;
        if (through > (ulong)reader.Revision)
            return $"the table is at revision {reader.Revision}, and has no revision {through} yet";
        if (through < (ulong)table.FirstRevision || reader.MayHaveDiscarded((long)through))
        {
            return $"the table was restored, recreated or recovered after revision {through}, so a deleted value may be back; "
                + $"check that, then purge through revision {Math.Max(table.FirstRevision, reader.Break.Revision)} or a later one";
        }

        return null;
    }

    private async Task<bool> TryWriteAsync(TxnCommand order, CallDeadline deadline)
    {
        ProposalOutcome outcome =
            await gate.AwaitAndConfirmWitnessLeaseAsync(catalogue.Group.ProposeAsync(order, deadline.Token), deadline);
        return outcome.ResultOrThrow<TxnResult>(deadline).Succeeded;
    }

    private async Task<IEnumerable<Remnant>> FindRemnantsAsync(PurgeOrder order, Guid latestOrderId, CancellationToken cancellationToken)
    {
        if (order.Through == 0)
        {
            await reports.FetchAsync(cancellationToken);
            return ListRemnants(order, latestOrderId, differing: []);
        }

        // Also check that each site's history matches ours. A site that has diverged can reach revision order.Through without ever applying
        // the write that deleted the unwanted value.
        RevisionSitesResponse comparison = await revisions.CheckSitesAsync(
            new RevisionSitesRequest { Table = ByteString.CopyFromUtf8(order.Table) }, (ulong)order.Through, cancellationToken);
        return ListRemnants(
            order, latestOrderId, [.. comparison.Sites.Where(static site => site.Presence is Presence.Absent or Presence.Unknown)]);
    }

    private IEnumerable<Remnant> ListRemnants(PurgeOrder order, Guid latestOrderId, RevisionAtSite[] differing)
    {
        ILookup<ByteString, Remnant> unconfirmed =
            differing.ToLookup(static site => site.Id, static site => new Remnant { What = site.Reason });
        SiteReport[] siteReports = [.. reports.ListWithPositions().Sites];
        // Also list sites that are in the catalogue but not in the health reports. The reports omit a site once it has stopped reporting
        // and another site uses its name, but its disks might still hold the data.
        foreach (SiteNodeRecord formerNode in catalogue.AllSiteNodes()
            .ExceptBy(siteReports.Select(static site => CommandProtoMapper.Id(site.Id)), static node => node.Site))
        {
            string remedy =
                $"`regatta site forget {formerNode.Site:N} --force` and `regatta limit set site-tables {formerNode.Site:N} unlimited`";
            yield return new()
            {
                Site = formerNode.SiteName,
                What = $"the site's former disks: erase them, then run {remedy}",
                NeedsOperator = true,
            };
        }

        foreach (SiteReport site in siteReports)
        {
            Remnant[] reported = [.. PurgeReports.RemnantsAt(site, order.Table, CommandProtoMapper.Id(latestOrderId))];
            bool isUnfinished = reported.Any(static remnant => !remnant.NeedsOperator);
            IEnumerable<Remnant> remnants = isUnfinished ? reported : reported.Concat(unconfirmed[site.Id]);
            foreach (Remnant remnant in remnants)
                yield return new Remnant(remnant) { Site = site.Name, Table = "" };
        }

        foreach (Placement forgotten in policies.Policy.PlacementsBySitePattern.Values.Where(static placement => placement.IsSiteForgotten))
            yield return new Remnant
            {
                Site = forgotten.SitePattern,
                What = "the site was forgotten, so the purge cannot reach it",
                NeedsOperator = true,
            };
    }
}
