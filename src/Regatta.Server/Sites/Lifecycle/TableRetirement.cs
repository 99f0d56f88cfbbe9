using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.RaftLog;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites.Members;
using Regatta.Tables;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Sites.Lifecycle;

/// <summary>
/// Writes a retirement marker to a table's Raft log before the table is deleted or replaced. The marker tells <see cref="ListedGroup"/> to
/// check that the table still exists before completing a call. Thread-safe.
/// </summary>
internal sealed class TableRetirement(
    IGroupHost groups, TableCatalogue catalogue, TableReconciler reconciler, SiteRpc site, ServerOptions options, TimeProvider time)
{
    private static readonly TimeSpan AskTimeout = TimeSpan.FromSeconds(30);

    // How long to wait for a table to open. If most nodes have lost a table's data, it never opens, but deleting it must still work.
    private static readonly TimeSpan OpenTimeout = TimeSpan.FromSeconds(2);

    /// <summary>
    /// Commits a <see cref="RetireCommand"/> to the table's log. Also succeeds if so few nodes can open the table that it cannot commit
    /// anything. The request goes to all nodes, because the local copy might be damaged.
    /// </summary>
    /// <exception cref="ServerException">
    /// The retirement was not confirmed, and the table might still have a quorum. The table stays usable.
    /// </exception>
    public async Task AnnounceAsync(CatalogueTable table, CancellationToken cancellationToken)
    {
        RetireRequest request = new() { GroupId = table.GroupId, ListedAt = table.Written };
        using TimeLimit limit = new(AskTimeout, time, cancellationToken);
        using CancellationTokenSource asking = CancellationTokenSource.CreateLinkedTokenSource(limit.Token);
        Task<NodeResponse?>[] answers = [.. site.Nodes.Select(node => AskAsync(node, request, asking.Token))];
        int able = answers.Length;
        ServerError? refusal = null;
        await foreach (Task<NodeResponse?> next in Task.WhenEach(answers))
        {
            if (await next is not { } answer)
                continue;
            refusal ??= SiteRpc.ErrorOf(answer);
            if (answer.HasRetired && (answer.Retired || --able <= answers.Length / 2))
            {
                await asking.CancelAsync();
                return;
            }
        }

        throw (refusal ?? ServerError.Unavailable(
            $"cannot delete or replace table '{table.Name}', because too few nodes answered; the table was not changed. "
                + "Start the nodes that are down, wait until they are ready, and try again")).ToException();
    }

    /// <summary>Tries to commit the table's retirement marker from this node. An empty answer means that the outcome is unknown.</summary>
    public async Task<NodeResponse> AnswerAsync(RetireRequest request, CancellationToken cancellationToken)
    {
        if (!groups.TryGet(request.GroupId, out _))
        {
            await catalogue.Group.WaitForRevisionAsync(request.ListedAt, cancellationToken);
            using TimeLimit opening = new(OpenTimeout, time, cancellationToken);
            await reconciler.WaitAsync(request.ListedAt, opening.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            cancellationToken.ThrowIfCancellationRequested();
            // Answer "unknown" if the table is merely slow to open, because it can still commit writes later.
            if (reconciler.Reached < request.ListedAt && !groups.MustFetch(request.GroupId) && !groups.TryGet(request.GroupId, out _))
                return new();
        }

        if (!groups.TryGet(request.GroupId, out ITableGroup? group) || group.Fault is not null)
            return new() { Retired = false };
        while (!group.Reader.IsRetiring)
        {
            cancellationToken.ThrowIfCancellationRequested();
            ProposalOutcome outcome = await group.ProposeAsync(new RetireCommand(), cancellationToken);
            if (outcome.Failure == GroupFailure.DiskFull)
                return new() { Refusal = new() { Code = (int)ErrorKind.DiskFull, Message = outcome.Reason } };
            if (outcome.Result is not null)
                break;
            if (outcome.Failure != GroupFailure.Unknown)
                return new();
        }

        return new() { Retired = true };
    }

    private async Task<NodeResponse?> AskAsync(long node, RetireRequest request, CancellationToken cancellationToken)
    {
        try
        {
            return node == options.RaftNodeId
                ? await AnswerAsync(request, cancellationToken)
                : await site.AskAsync(node, new NodeRequest { Retire = request }, cancellationToken);
        }
        catch (Exception e) when (e is IOException or OperationCanceledException or TableClosedException)
        {
            return null;
        }
    }
}
