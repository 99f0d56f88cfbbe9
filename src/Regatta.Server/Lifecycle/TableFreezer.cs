using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.RaftLog;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Lifecycle;

/// <summary>
/// Freezes tables for the calls of this node, and renews each freeze until its call ends. <see cref="FreezeExpiry"/> ends the freezes that
/// nobody renews. Thread-safe.
/// </summary>
internal sealed partial class TableFreezer(
    TableCatalogue catalogue, TableFreezes freezes, TableDeletionFence fence, WriteGate gate, ServerOptions options, TimeProvider time,
    ILogger<TableFreezer> logger)
{
    private static readonly TimeSpan RenewalInterval = TimeSpan.FromSeconds(4);

    // The ids that running calls use.
    private readonly ConcurrentDictionary<long, bool> _active = new();

    /// <summary>Whether this node began the freeze, but has restarted since or could not delete its record.</summary>
    public bool HasAbandoned(FreezeRecord freeze) => freeze.NodeId == options.RaftNodeId && !_active.ContainsKey(freeze.Id);

    /// <summary>Returns a handle that freezes nothing, for a call that replaces no table.</summary>
    public TableFreeze None() => Borrow(0);

    /// <summary>Uses the client's freeze if it names one, and begins one otherwise.</summary>
    /// <param name="clientFreeze">The id of a freeze that another call renews, or 0.</param>
    /// <inheritdoc cref="BeginAsync"/>
    public async Task<TableFreeze> JoinOrBeginAsync(string name, long clientFreeze, CancellationToken cancellationToken)
    {
        if (clientFreeze == 0)
            return await BeginAsync([name], cancellationToken);
        await catalogue.CatchUpAsync(cancellationToken);
        TableFreeze freeze = Borrow(clientFreeze);
        freeze.ThrowUnlessCovers(catalogue.Find(name));
        return freeze;
    }

    /// <summary>Once this returns, no node acknowledges a write to these tables that began later. The caller must be authorized.</summary>
    /// <exception cref="ServerException">Too few nodes answered. The tables are not frozen.</exception>
    /// <exception cref="IOException">The catalogue did not accept the freeze.</exception>
    public async Task<TableFreeze> BeginAsync(IEnumerable<string> names, CancellationToken cancellationToken)
    {
        await catalogue.CatchUpAsync(cancellationToken);
        CatalogueTable[] tables = [.. names.Distinct().Select(catalogue.Find).OfType<CatalogueTable>()];
        if (tables.Length == 0)
            return None();
        FreezeRecord record = new(
            CatalogueRecordCodec.CurrentFormat, Random.Shared.NextInt64(1, long.MaxValue), options.RaftNodeId, catalogue.Epoch.Number,
            [.. tables.Select(static table => table.GroupId)]);
        _active[record.Id] = true;
        Task<ProposalOutcome> stored = catalogue.Group.ProposeAsync(TableFreezes.CreateBeginCommand(record), cancellationToken).AsTask();
        TaskCompletionSource ending = new(TaskCreationOptions.RunContinuationsAsynchronously);
        Task kept = KeepAsync(record, stored, ending.Task);
        TableFreeze freeze = new(record.Id, EndAsync, freezes, time);
        try
        {
            await fence.AnnounceFreezeAsync(tables, RevisionOf(await stored), cancellationToken);
            LogFrozen(NameList.FormatBriefly([.. tables.Select(static table => table.Name)]));
            return freeze;
        }
        catch
        {
            await freeze.DisposeAsync();
            throw;
        }

        Task EndAsync()
        {
            ending.TrySetResult();
            return kept;
        }
    }

    private static long RevisionOf(ProposalOutcome outcome) => outcome.Result switch
    {
        TxnResult result => result.Revision,
        NotLeaderSiteResult => throw ServerError.NotLeaderSite.ToException(),
        _ when outcome.Failure == GroupFailure.DiskFull => throw new ServerException(ErrorKind.DiskFull, outcome.Reason!),
        _ => throw new IOException($"the restore could not begin: {outcome.Reason}"),
    };

    private TableFreeze Borrow(long id) => new(id, static () => Task.CompletedTask, freezes, time);

    /// <summary>Renews the freeze until <paramref name="ending"/> completes, and then ends it.</summary>
    private async Task KeepAsync(FreezeRecord record, Task stored, Task ending)
    {
        try
        {
            await stored.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            while (true)
            {
                Task renewalIsDue = ending.WaitAsync(RenewalInterval, time, CancellationToken.None);
                await renewalIsDue.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
                if (ending.IsCompleted)
                    break;
                await TryProposeAsync(TableFreezes.CreateRenewCommand(record));
            }

            await TryProposeAsync(TableFreezes.CreateEndCommand(record.Id));
        }
        finally
        {
            _active.TryRemove(record.Id, out _);
        }
    }

    /// <summary>A failure needs no handling: the freeze is renewed again, or it expires.</summary>
    private async Task TryProposeAsync(TxnCommand change)
    {
        using CancellationTokenSource limit = new(RenewalInterval, time);
        try
        {
            // On old disks, a write would fork the catalogue.
            if (gate.IsLeaderSite && gate.SiteWideBlockReason is null)
                await catalogue.Group.ProposeAsync(change, limit.Token);
        }
        catch (TableClosedException)
        {
            // The node is stopping.
        }
    }

    [LoggerMessage(LogLevel.Information, "Writes to {Tables} are refused until the restore or import has ended")]
    private partial void LogFrozen(string tables);
}
