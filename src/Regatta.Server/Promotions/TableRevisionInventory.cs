using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Security;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Promotions;

/// <param name="Site">The name of its site, for the operator.</param>
/// <param name="Response">The node's answer. Null if it did not answer, or if its site is skipped or not trusted.</param>
/// <param name="Error">Why there is no answer.</param>
internal sealed record InventoryResult(Uri Address, string Site, InventoryResponse? Response, string Error = "")
{
    public const string SkippedReason = "it is skipped";

    public const string NotAskedReason = "it is not trusted, and was not asked (to ask it, add it to --trust-sites)";

    public bool IsSkipped => Error == SkippedReason;

    /// <summary>Set by <see cref="TableRevisionInventory.Compare"/>.</summary>
    public SiteStanding Standing { get; init; }

    /// <summary>
    /// The node's answer, if <c>PromotionSourceTrust</c> does not allow the promotion to take data from its site. It is used only to inform
    /// the operator.
    /// </summary>
    public InventoryResponse? UntrustedResponse { get; init; }

    /// <summary>Whether the node belongs to the latest promoted site, by its answer or else by its address.</summary>
    public bool IsInLeaderSite { get; init; }

    /// <summary>Set if the node cannot be called, but keeps calling this site. It has then proven the right <c>promote</c>.</summary>
    public CallingNode? Caller { get; init; }
}

/// <summary>
/// Reports the revision that each table has reached on this node, and collects the same information from the nodes of other sites for a
/// promotion. Thread-safe.
/// </summary>
internal sealed class TableRevisionInventory(
    TableCatalogue catalogue, ServedTables served, SiteLeadership leadership, SiteFollower follower, SiteNodeRegistry registry,
    PromotionRights rights, ReadFreshnessGate freshness, ReplicationAdmin replication, IRemoteSiteClient sites, ServerOptions options,
    RoundTripTracker trips, SharedAddressForwarder forwarder, IGroupHost groups, LeaderChangeNotifier leaders, SiteStandings standings,
    PeerRpcClient rpc, TimeProvider time)
{
    // Their answers only inform the operator, so a large fleet must not cost a connection for each site.
    private const int MaxUntrustedNodes = 32;

    // The promotion takes no data from an untrusted site by default, so that site must not delay it for long.
    private static readonly TimeSpan UntrustedSiteTimeout = TimeSpan.FromSeconds(3);

    /// <summary>Answers another site with the tables of the node that its request is for.</summary>
    /// <param name="isAllowed">Returns whether the asking site may know about the named table. Other tables are left out.</param>
    public async Task<InventoryResponse> HandleAsync(InventoryRequest request, Func<string, bool> isAllowed, CancellationToken token)
    {
        InventoryResponse reply;
        if (forwarder.IsForPeer(request.NodeId))
            reply = (await forwarder.ForwardAsync(request.NodeId, new() { Inventory = request }, token)).Inventory;
        else
            reply = GetLocal();
        InventoryTable[] allowed = [.. reply.Tables.Where(table => isAllowed(table.Name))];
        reply.Tables.Clear();
        reply.Tables.AddRange(allowed);
        return reply;
    }

    public InventoryResponse GetLocal()
    {
        CatalogueState state = catalogue.Read();
        InventoryResponse reply = new()
        {
            Node = registry.Self,
            Leads = leadership.IsLeaderSite,
            SiteNodes = (uint)rpc.NodeIds.Length,
            Catalogue =
                CreateRow(LeaderSiteTables.CatalogueTableName, CatalogueKeys.CatalogueIncarnation, catalogue.Group, served.HasCatalogue),
        };
        reply.Tables.AddRange(state.Tables.Select(entry => CreateRowWithReplaced(entry, state)));
        return reply;
    }

    /// <summary>
    /// Lists this node's tables and their revisions. Each entry also says how far the table had advanced at the leader site, using the
    /// highest revision that any node of this site has heard of.
    /// </summary>
    public async Task<InventoryResponse> GetWithLeaderSiteRevisionsAsync(CancellationToken cancellationToken)
    {
        Dictionary<string, ulong> leaderRevisions = (await replication.GetSiteStatusAsync(cancellationToken)).Tables
            .ToDictionary(static table => table.Name, static table => table.Following.LeaderRevision);
        HashSet<ulong> oldTablesWithQuorum = await ReadBarrierOnReplacedTablesAsync(cancellationToken);
        InventoryResponse local = GetLocal();
        foreach (InventoryTable table in local.Tables.Prepend(local.Catalogue))
            table.LeaderRevision = Math.Max(table.LeaderRevision, leaderRevisions.GetValueOrDefault(table.Name));
        foreach (InventoryTable old in local.Tables.SelectMany(static table => table.Replaced))
            old.HasArrived &= oldTablesWithQuorum.Contains(old.Incarnation);
        return local;
    }

    /// <summary>Asks the nodes of all trusted sites, and of a few others, which revision of each table they have.</summary>
    /// <param name="alreadyQueried">The nodes that have already been asked. They are not asked again.</param>
    /// <exception cref="ServerException">
    /// A trusted site (see <c>PromotionSourceTrust</c>) refused the request, which means that it would not follow this site after a
    /// promotion.
    /// </exception>
    public async Task<InventoryResult[]> QuerySitesAsync(
        IEnumerable<InventoryResult> alreadyQueried, PromoteRequest request, CancellationToken cancellationToken)
    {
        PromotionSourceTrust trust = ReadTrust();
        // Do not ask this site's own addresses, but count an address as ours only if a trusted node registered it. Otherwise an attacker
        // could hide another site by registering that site's address under our site id.
        ILookup<bool, SiteNodeRecord> byIsLocal = catalogue.ReadNodesOfAllSites().ToLookup(node => node.Site == leadership.SiteId);
        IEnumerable<Uri> localAddresses = byIsLocal[true].Where(rights.MayLead).Select(static node => new Uri(node.Address));
        Guid leader = leadership.LatestEpoch.Site;
        IEnumerable<(Uri Address, string Site)> nodes = byIsLocal[false].OrderByDescending(rights.MayLead)
            .ThenByDescending(node => node.Site == leader)
            .Select(static node => (Address: new Uri(node.Address), Site: node.Name))
            .Concat(options.ReplicationLeaderAddress.Select(static address => (Address: address, Site: address.Authority)))
            .ExceptBy(alreadyQueried.Select(static node => node.Address).Concat(localAddresses), static node => node.Address);
        ILookup<Uri, SiteNodeRecord> byAddress = byIsLocal[false].ToLookup(static node => new Uri(node.Address));
        HashSet<Uri> notAsked =
        [
            .. nodes.Select(static node => node.Address)
                .Where(address => trust.GetNameIfUntrusted(address) is { } name && !request.TrustSites.Contains(name))
                .Skip(MaxUntrustedNodes),
        ];
        long askedAt = time.GetTimestamp();
        InventoryResult[] results = await Task.WhenAll(
            from node in nodes
            let records = byAddress[node.Address]
            from target in records.Select(record => SharedAddressForwarder.TargetNodeIdOf(record, records)).Distinct().DefaultIfEmpty()
            select QueryIfNeededAsync(node.Address, target, node.Site));
        AddToStaleness(results, time.GetElapsedTime(askedAt));
        return [.. results.Select(node => node with { IsInLeaderSite = IsInLeaderSite(node) })];

        Task<InventoryResult> QueryIfNeededAsync(Uri address, ulong target, string site)
        {
            if (notAsked.Contains(address))
            {
                string name = trust.GetNameIfUntrusted(address) ?? site;
                return Task.FromResult(new InventoryResult(address, name, null, InventoryResult.NotAskedReason));
            }

            return QueryNodeAsync(address, target, site, trust, request.SkipSites, cancellationToken);
        }

        bool IsInLeaderSite(InventoryResult node)
        {
            if (node.Response is { } response)
                return response.Node.Site == CommandProtoMapper.Id(leader);
            return byAddress[node.Address].Any(record => record.Site == leader);
        }
    }

    /// <summary>
    /// Compares this node's table revisions with those of the other sites that are trusted under the current access rules.
    /// </summary>
    /// <param name="trustedSites">The names of additional sites that the operator has chosen to trust.</param>
    /// <exception cref="ServerException">A name in <c>trustedSites</c> does not belong to any site that was asked.</exception>
    public TableCopyRanking Compare(InventoryResponse local, IEnumerable<InventoryResult> remotes, IList<string> trustedSites)
    {
        PromotionSourceTrust trust = ReadTrust();
        InventoryResult[] filtered = [.. remotes.Select(node => trust.Filter(node, trustedSites))];
        if (trustedSites.Except(filtered.Select(static node => node.Site)).FirstOrDefault() is { } unknown)
        {
            throw ServerError.Invalid($"--trust-sites names '{unknown}', which is not among the sites that this site tried to contact; "
                + "use a name shown by `regatta site promote --force --dry-run`").ToException();
        }

        return new TableCopyRanking(local, standings.Assign(filtered, trust));
    }

    /// <summary>With a mistyped name, a promotion would take data from the site that the operator wants to leave out.</summary>
    public void ThrowIfSkipsUnknownSite(IList<string> skipped, PromotionPlan plan)
    {
        string[] asked = [.. plan.Sites.Select(static site => site.Name).Distinct().Order(StringComparer.Ordinal)];
        // A registered site that is not asked is skipped anyway.
        IEnumerable<string> registered = catalogue.AllSiteNodes().Select(static node => node.Name);
        if (skipped.Except([.. asked, .. registered, PromotionCommand.AllSites]).FirstOrDefault() is { } unknown)
        {
            throw ServerError.Invalid(
                $"--skip-sites names '{UntrustedText.SanitizeLine(unknown)}', which this site does not know; leave it out"
                + (asked.Length > 0 ? $", or choose from {NameList.FormatNames(asked)}" : "")).ToException();
        }
    }

    /// <summary>Returns a table's chain hash as in an inventory. Empty if this node does not have that revision.</summary>
    public static ByteString ReadChainHash(ITableGroup group, long revision)
    {
        try
        {
            return group.Reader.ReadChainHash(revision) is { Found: true } lookup ? WireBytes.EncodeHash(lookup.Chain) : ByteString.Empty;
        }
        catch (Exception e) when (e is Core.TableClosedException or ArgumentOutOfRangeException)
        {
            // A snapshot can replace the table at any time, also with a lower revision.
            return ByteString.Empty;
        }
    }

    /// <summary>Ages the answers by the wait for the slowest node. Otherwise a plan would understate which writes may be lost.</summary>
    private static void AddToStaleness(IEnumerable<InventoryResult> results, TimeSpan waited)
    {
        IEnumerable<InventoryTable> rows =
            from node in results
            from table in node.Response?.Tables ?? []
            from row in table.Replaced.Prepend(table)
            where row.HasStalenessMs
            select row;
        foreach (InventoryTable row in rows)
            row.StalenessMs += (ulong)ReadFreshnessGate.CeilingMs(waited);
    }

    /// <returns>The incarnation numbers of those that most of this site's nodes still run. The others can accept no writes.</returns>
    private async Task<HashSet<ulong>> ReadBarrierOnReplacedTablesAsync(CancellationToken cancellationToken)
    {
        HashSet<ulong> withQuorum = [];
        foreach (ServedTable old in served.Snapshot.Tables.Select(static table => table.Predecessor).OfType<ServedTable>())
        {
            if (!groups.TryGet(old.Group.GroupId, out ITableGroup? group) || !(await group.ReadBarrierAsync(cancellationToken)).Succeeded)
                continue;
            await leaders.Changed.WaitUntilAsync(() => group.UnavailableReason is null || group.Fault is not null, time, cancellationToken);
            withQuorum.Add((ulong)old.Incarnation.Number);
        }

        cancellationToken.ThrowIfCancellationRequested();
        return withQuorum;
    }

    private PromotionSourceTrust ReadTrust() =>
        catalogue.Read(view => new PromotionSourceTrust(view, rights.LocalIdentity is not null, options.ReplicationLeaderAddress));

    private async Task<InventoryResult> QueryNodeAsync(
        Uri address, ulong target, string site, PromotionSourceTrust trust, IList<string> skipped, CancellationToken cancellationToken)
    {
        site = trust.GetNameIfUntrusted(address) ?? site;
        if (skipped.Skips(site))
            return new InventoryResult(address, site, null, InventoryResult.SkippedReason);
        // A link can have become slow in the disaster itself. The connection to a lost node fails sooner than this.
        bool isTrusted = trust.GetNameIfUntrusted(address) is null;
        TimeSpan timeout = isTrusted ? RoundTripTracker.MaxTimeout : trips.GetTimeout(address, UntrustedSiteTimeout, trips: 4);
        SilenceTimer silence = new(time);
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        try
        {
            InventoryRequest request = new() { HistoryId = CommandProtoMapper.Id(catalogue.HistoryId), NodeId = target };
            Task<InventoryResponse> call = sites.GetInventoryAsync(address, request, cancellation.Token);
            await Task.WhenAny(call, silence.WaitAsync(timeout, cancellation.Token));
            await cancellation.CancelAsync();
            InventoryResponse response = await call;
            if (response.Node is null || response.Catalogue is null)
                throw new InvalidDataException("the answer is incomplete");
            // Parse the epochs now, so that a malformed one invalidates only this answer instead of failing the whole promotion.
            foreach (InventoryTable table in TableCopyRanking.AllRowsOf(response))
                _ = CommandProtoMapper.FromProto(table.Epoch);
            site = trust.GetNameIfUntrusted(address)
                ?? SiteNodeRecord.GetDisplayName(CommandProtoMapper.Id(response.Node.Site), response.Node.SiteName);
            if (skipped.Skips(site))
                return new InventoryResult(address, site, null, InventoryResult.SkippedReason);
            return new InventoryResult(address, site, response);
        }
        catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.Refused)
        {
            // A refusal aborts the promotion only if it comes from a trusted site. An untrusted site must not be able to block a promotion.
            if (trust.GetNameIfUntrusted(address) is null)
            {
                throw ServerError.FailedPrecondition(
                    $"cannot promote this site: site {site} is running, but refused to list its tables ({e.Message}); "
                    + $"nothing was changed. Site {site} would not follow the new leader site, so two sites could accept writes. "
                    + "Promote another site, or accept that risk by skipping that one").UnlessSkipping(site).ToException();
            }

            return new InventoryResult(address, site, null, $"it refuses this site ({e.Message})");
        }
        catch (Exception e) when (e is LeaderSiteException or InvalidDataException or OperationCanceledException)
        {
            cancellationToken.ThrowIfCancellationRequested();
            if (silence.WasPaused)
                return await QueryNodeAsync(address, target, site, trust, skipped, cancellationToken);
            string cause = e is OperationCanceledException ? $"no answer within {timeout.TotalSeconds:0} s" : e.Message;
            return new InventoryResult(address, site, null, $"it does not answer at {address.Authority} ({cause})");
        }
    }

    private InventoryTable CreateRowWithReplaced(CatalogueTable entry, CatalogueState state)
    {
        ServedTable? table = served.Snapshot.Find(entry.Name);
        InventoryTable row = CreateRow(entry, table);
        if (row.HasArrived)
            return row;
        CatalogueTable[] replaced = [.. catalogue.ListReplacedBy(entry, state)];
        // Even without its later writes, the new table is newer than the old one.
        if (replaced.Length > 0 && row.Revision > 0 && table!.HasReplacementContent)
            return new InventoryTable(row) { HasArrived = true };
        if (replaced.Length > 0)
            row.LeaderRevision = Math.Max(row.LeaderRevision, (ulong)entry.FirstRevision);
        row.Replaced.AddRange(replaced.Select(old => new InventoryTable(CreateRow(old, table?.Predecessor)) { Name = "" }));
        return row;
    }

    private InventoryTable CreateRow(CatalogueTable entry, ServedTable? table)
    {
        if (table is not { Group.UnavailableReason: null, MayHoldLostTable: false }
            || table.Incarnation.Number != entry.IncarnationNumber || table.FindDamage() is not null)
            return new InventoryTable { Name = entry.Name, Incarnation = (ulong)entry.IncarnationNumber };
        InventoryTable row = CreateRow(table.Name, entry.IncarnationNumber, table.Group, table.IsInitialSyncDone);
        row.LeaderRevision = Math.Max(row.LeaderRevision, (ulong)(table.Freshness.Latest?.Revision ?? 0));
        if (freshness.Staleness(table) is { } staleness)
            row.StalenessMs = (ulong)ReadFreshnessGate.CeilingMs(staleness);
        return row;
    }

    private InventoryTable CreateRow(string name, long number, ITableGroup group, bool hasArrived)
    {
        // Read the epoch before the revision. In the opposite order, a concurrent change could pair a new epoch with an old revision.
        Core.SiteEpoch epoch = group.Reader.Epoch;
        long revision = group.Reader.Revision;
        return new InventoryTable
        {
            Name = name,
            Incarnation = (ulong)number,
            Epoch = CommandProtoMapper.ToProto(epoch),
            Revision = (ulong)revision,
            ChainHash = ReadChainHash(group, revision),
            HasArrived = hasArrived,
            LeaderRevision = (ulong)(follower.GetStatus(group.GroupId)?.LeaderSiteRevision ?? 0),
        };
    }
}
