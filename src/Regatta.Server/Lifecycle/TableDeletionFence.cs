using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.RaftLog;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Kind = Regatta.Protocol.Peer.NodeRequest.RequestOneofCase;

namespace Regatta.Server.Lifecycle;

/// <summary>
/// Writes a marker to a table's Raft log before the table is deleted or replaced, so that a node with an outdated catalogue does not keep
/// accepting writes to it. Once the marker is applied, <see cref="DeletionAwareGroup"/> checks that the table still exists before
/// completing a call. Thread-safe.
/// </summary>
internal sealed class TableDeletionFence(
    IGroupHost groups, TableCatalogue catalogue, ReconciledTables reconciled, PeerRpcClient rpc, ServerOptions options, TimeProvider time)
    : IPeerRequestHandler
{
    private static readonly TimeSpan RequestTimeout = TimeSpan.FromSeconds(30);

    // How long to wait for a table to open. If most nodes have lost a table's data, it never opens, but deleting it must still work.
    private static readonly TimeSpan OpenTimeout = TimeSpan.FromSeconds(2);

    private static readonly TimeSpan CatalogueLagTimeout = TimeSpan.FromSeconds(2);

    public IEnumerable<PeerRoute> Routes => [new(Kind.Retire, HandleAsync), new(Kind.RetireDryRun, HandleAsync)];

    /// <summary>
    /// Warns the site's nodes that the table is about to be deleted or replaced, by committing a <see cref="MarkRetiringCommand"/> to its
    /// log. Every node is asked to propose the command, because this node's copy might be damaged. If too few nodes can open the table to
    /// form a quorum, the table is marked in the catalogue instead, so that a broken table can still be deleted.
    /// </summary>
    /// <param name="isDryRun">True to ask the same nodes, but write no mark.</param>
    /// <exception cref="ServerException">Some node might not see the mark. The table stays usable.</exception>
    public async Task AnnounceDeletionAsync(CatalogueTable table, bool isDryRun, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(RequestTimeout, time, cancellationToken);
        if (await TryMarkInLogAsync(table, isDryRun, limit.Token))
            return;
        // A repair can give the table a quorum at any moment. Its log would not tell a node of the mark, so every node must load it now.
        long markedAt = table.ModRevision;
        if (!isDryRun)
        {
            long? revision = await catalogue.Retirements.MarkInCatalogueAsync(table.GroupId, limit.Token);
            markedAt = revision ?? throw TooFewNodes(table).ToException();
        }

        NodeRequest request = Wrap(new() { GroupId = table.GroupId, ListedAt = markedAt, IsMarked = true }, isDryRun);
        NodeResponse?[] responses = await Task.WhenAll(rpc.NodeIds.Select(node => SendAsync(node, request, limit.Token)));
        if (!responses.All(static response => response is { Refusal: null }))
            throw TooFewNodes(table).ToException();
    }

    /// <summary>
    /// Ensures that each node sees a freeze before it acknowledges another write to its tables. Normally all nodes confirm that their
    /// catalogue has it. Otherwise the tables are marked, which slows their writes down for good if they are not replaced after all.
    /// </summary>
    /// <param name="revision">The catalogue's revision that has stored the freeze.</param>
    /// <exception cref="ServerException">Some node might not see the freeze.</exception>
    public async Task AnnounceFreezeAsync(CatalogueTable[] tables, long revision, CancellationToken cancellationToken)
    {
        NodeRequest request = new() { Retire = new() { GroupId = tables[0].GroupId, ListedAt = revision, IsMarked = true } };
        using TimeLimit limit = new(CatalogueLagTimeout, time, cancellationToken);
        NodeResponse?[] responses = await Task.WhenAll(rpc.NodeIds.Select(node => SendAsync(node, request, limit.Token)));
        if (responses.All(static response => response is { Refusal: null }))
            return;
        foreach (CatalogueTable table in tables)
            await AnnounceDeletionAsync(table, isDryRun: false, cancellationToken);
    }

    private static ServerError TooFewNodes(CatalogueTable table) => ServerError.Unavailable(
        $"cannot delete or replace table '{table.Name}', because too few nodes answered; the table was not changed. "
            + "Start the nodes that are down, and try again");

    private static NodeRequest Wrap(RetireRequest request, bool isDryRun) =>
        isDryRun ? new() { RetireDryRun = request } : new() { Retire = request };

    /// <returns>False if a majority of the nodes will not commit the mark.</returns>
    private async Task<bool> TryMarkInLogAsync(CatalogueTable table, bool isDryRun, CancellationToken cancellationToken)
    {
        NodeRequest request = Wrap(new() { GroupId = table.GroupId, ListedAt = table.ModRevision }, isDryRun);
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        Task<NodeResponse?>[] responses = [.. rpc.NodeIds.Select(node => SendAsync(node, request, cancellation.Token))];
        int possibleVoters = responses.Length;
        ServerError? refusal = null;
        await foreach (Task<NodeResponse?> next in Task.WhenEach(responses))
        {
            if (await next is not { } response)
                continue;
            refusal ??= PeerRpcClient.ErrorOf(response);
            if (response.HasRetired && (response.Retired || --possibleVoters <= responses.Length / 2))
            {
                await cancellation.CancelAsync();
                return response.Retired;
            }
        }

        throw (refusal ?? TooFewNodes(table)).ToException();
    }

    /// <summary>
    /// Answers the site's nodes until this one has opened its tables. With an empty disk, it cannot open a table that has no quorum, and
    /// waits for that table to be deleted or replaced.
    /// </summary>
    /// <exception cref="IOException">The request is of another kind.</exception>
    public async Task<ReadOnlyMemory<byte>> HandleWhileStartingAsync(ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        NodeRequest parsed = NodeRequest.Parser.ParseFrom(request.Span);
        if (parsed.RequestCase is Kind.Retire or Kind.RetireDryRun)
            return (await HandleAsync(parsed, cancellationToken)).ToByteArray();
        throw new IOException("the node is starting");
    }

    /// <summary>
    /// Tries to commit a <c>MarkRetiringCommand</c>, which marks the table as about to be deleted or replaced. Returns an empty response if
    /// the outcome is unknown.
    /// </summary>
    /// <param name="message">Has either <c>Retire</c> or <c>RetireDryRun</c>.</param>
    private async Task<NodeResponse> HandleAsync(NodeRequest message, CancellationToken cancellationToken)
    {
        RetireRequest request = message.Retire ?? message.RetireDryRun;
        if (request.IsMarked)
        {
            await catalogue.Group.WaitForRevisionAsync(request.ListedAt, cancellationToken);
            catalogue.Retirements.Load(request.GroupId);
            return new() { Retired = true };
        }

        if (!groups.TryGet(request.GroupId, out _))
        {
            await catalogue.Group.WaitForRevisionAsync(request.ListedAt, cancellationToken);
            using TimeLimit openLimit = new(OpenTimeout, time, cancellationToken);
            await reconciled.WaitForCatalogueRevisionAsync(request.ListedAt, openLimit.Token)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            cancellationToken.ThrowIfCancellationRequested();
            // If the table is merely slow to open, answer "unknown". The catalogue's mark needs every node, so it is a last resort.
            if (reconciled.CatalogueRevision < request.ListedAt && !groups.MustFetchBeforeStart(request.GroupId)
                && !groups.TryGet(request.GroupId, out _))
                return new();
        }

        if (!groups.TryGet(request.GroupId, out ITableGroup? group) || group.Fault is not null)
            return new() { Retired = false };
        return await (message.Retire is null ? CheckMarkAsync(group, cancellationToken) : ProposeMarkAsync(group, cancellationToken));
    }

    private static NodeResponse DiskFull(string? reason) => new() { Refusal = new() { Code = (int)ErrorKind.DiskFull, Message = reason } };

    private async Task<NodeResponse> CheckMarkAsync(ITableGroup group, CancellationToken cancellationToken)
    {
        if (group.Reader.IsPendingDeleteOrReplace)
            return new() { Retired = true };
        if (groups.GetDiskRefusal(group.GroupId, new MarkRetiringCommand()) is { } refusal)
            return DiskFull(refusal);
        bool hasQuorum = (await group.ReadBarrierAsync(cancellationToken)).Succeeded;
        return hasQuorum ? new() { Retired = true } : new();
    }

    private static async Task<NodeResponse> ProposeMarkAsync(ITableGroup group, CancellationToken cancellationToken)
    {
        while (!group.Reader.IsPendingDeleteOrReplace)
        {
            cancellationToken.ThrowIfCancellationRequested();
            ProposalOutcome outcome = await group.ProposeAsync(new MarkRetiringCommand(), cancellationToken);
            if (outcome.Failure == GroupFailure.DiskFull)
                return DiskFull(outcome.Reason);
            if (outcome.Result is not null)
                break;
            if (outcome.Failure != GroupFailure.Unknown)
                return new();
        }

        return new() { Retired = true };
    }

    private async Task<NodeResponse?> SendAsync(long node, NodeRequest request, CancellationToken cancellationToken)
    {
        try
        {
            if (node == options.RaftNodeId)
                return await HandleAsync(request, cancellationToken);
            return await rpc.CallAsync(node, request, cancellationToken);
        }
        catch (Exception e) when (e is IOException or OperationCanceledException or TableClosedException)
        {
            return null;
        }
    }
}
