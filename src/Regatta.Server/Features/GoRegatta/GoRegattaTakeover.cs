using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Peers;
using Regatta.Server.Promotions;

namespace Regatta.Server.Features.GoRegatta;

/// <summary>
/// Runs the checks for promoting a site that follows Go Regatta, which has no handover protocol. It compares the tables, pauses this site's
/// writes, and verifies that nobody else is writing to Go Regatta. These steps change no data, and are safe to interrupt. Thread-safe.
/// </summary>
/// <remarks>
/// See docs/design/interfaces.md#moving-from-go-regatta. <see cref="GoWriteForwarder"/> guarantees that no write through this site is lost.
/// </remarks>
internal sealed class GoRegattaTakeover(
    GoLeaderSiteClient leader, GoTableComparison comparison, GoTableLimitsCheck limits, GoWriteForwarder writes, ServedTables served,
    PeerRpcClient rpc, TimeProvider time) : ITakeover
{
    private const string NotPromotedMessage = "this site was not promoted";

    // How many times to check that writes have stopped. The first check can still see writes that this site forwarded before it paused
    // them.
    private const int MaxDrainRounds = 3;

    /// <summary>How long the leader site must stay free of writes before this site takes over.</summary>
    private static readonly TimeSpan WriteFreePeriod = TimeSpan.FromSeconds(1);

    private static readonly TimeSpan RequestTimeout = TimeSpan.FromSeconds(3);

    /// <remarks>A table whose name this site cannot hold is marked <see cref="PlannedTable.Missing"/>.</remarks>
    public Task<PromotionPlan> PlanAsync(IEnumerable<PlannedTable> compared, CancellationToken deadline) => MapErrorsAsync(async () =>
    {
        (ServedTable[] tables, PlannedTable[] missing) = await MatchTablesAsync(deadline);
        PromotionPlan plan = new();
        foreach (ServedTable table in tables.ExceptBy(compared.Select(static row => row.Name), static table => table.Name))
        {
            PlannedTable row = await comparison.CompareAsync(table, deadline);
            row.Warnings.AddRange(await limits.FindWarningsAsync(table, deadline));
            plan.Tables.Add(row);
        }

        plan.Tables.AddRange(missing);
        return plan;
    });

    public async Task<Dictionary<ServedTable, long>> DrainAsync(PromoteRequest request, CancellationToken deadline)
    {
        await PlanAsync(request.Planned, deadline);
        return await MapErrorsAsync(() => WaitUntilQuietAsync(request.GiveUpTables, deadline));
    }

    public Task ResumeForwardingWritesAsync() => SetForwardingPausedAsync(isPaused: false, CancellationToken.None);

    public Task<PromotedTable[]> CreateRowsAsync(Dictionary<ServedTable, long> finalRevisions, CancellationToken deadline) =>
        Task.WhenAll(finalRevisions.Select(table => CreateRowAsync(table.Key, table.Value, deadline)));

    private static async Task<T> MapErrorsAsync<T>(Func<Task<T>> action)
    {
        try
        {
            return await action();
        }
        catch (Exception e) when (e is LeaderSiteException or IOException or InvalidDataException or TableClosedException)
        {
            throw ServerError.FailedPrecondition(
                $"{e.Message.TrimEnd('.')}; {NotPromotedMessage}. Try again when `regatta status` shows no replication problem. "
                    + "If the leader site is lost, use --force, which discards its unreplicated writes").ToException();
        }
    }

    private async Task<Dictionary<ServedTable, long>> WaitUntilQuietAsync(IList<string> abandonedTables, CancellationToken deadline)
    {
        for (int round = 1; ; round++)
        {
            await SetForwardingPausedAsync(isPaused: true, deadline);
            Dictionary<ServedTable, long> before = await GetRevisionsAsync(abandonedTables, deadline);
            await Task.WhenAll(before.Select(pair => pair.Key.Group.WaitForRevisionAsync(pair.Value, deadline).AsTask())
                .Append(Task.Delay(WriteFreePeriod, time, deadline)));
            Dictionary<ServedTable, long> after = await GetRevisionsAsync(abandonedTables, deadline);
            if (after.Except(before).FirstOrDefault().Key is not { } changedTable)
                return after;
            if (round == MaxDrainRounds)
            {
                throw ServerError.FailedPrecondition(
                    $"{NotPromotedMessage}: clients still write to table '{changedTable.Name}' at the leader site, "
                        + "and writes there after the promotion would be lost. "
                        + "Point all clients and the other follower sites at this site, and try again")
                    .ToException();
            }
        }
    }

    private async Task<Dictionary<ServedTable, long>> GetRevisionsAsync(IList<string> abandonedTables, CancellationToken deadline)
    {
        (ServedTable[] tables, PlannedTable[] missing) = await MatchTablesAsync(deadline);
        if (missing.FirstOrDefault(table => !abandonedTables.Contains(table.Name)) is { } first)
        {
            throw ServerError.FailedPrecondition(
                $"{NotPromotedMessage}, because the leader site's table '{GoTableListSync.SanitizeName(first.Name)}' has a name that is "
                + $"not valid here ({first.Missing}). To promote this site without the table, name the table in --give-up-tables")
                .ToException();
        }

        long[] revisions =
            await Task.WhenAll(tables.Select(table => leader.GetRevisionAsync(table, table.Group.Reader.Revision, deadline)));
        return tables.Zip(revisions).ToDictionary();
    }

    /// <summary>Checks that this site has the same tables as the leader site.</summary>
    /// <returns>This site's tables, and the leader site's tables that cannot be replicated because their names are invalid here.</returns>
    private async Task<(ServedTable[] Tables, PlannedTable[] Missing)> MatchTablesAsync(CancellationToken deadline)
    {
        LeaderSiteTables remote = await leader.ListTablesAsync(deadline);
        if (remote.HistoryId is not null)
            throw new LeaderSiteException(LeaderSiteFailure.Refused, "the site at replication.leader-address does not run Go Regatta");
        string[] validNames = [.. remote.Names.Where(IsValidName)];
        ServedTableSet local = served.Snapshot;
        if (FindMismatch(local, validNames) is { } mismatch)
            throw new LeaderSiteException(LeaderSiteFailure.Refused, mismatch);

        ServedTable[] tables = [.. local.Tables.OrderBy(static table => table.Name, StringComparer.Ordinal)];
        IEnumerable<string> invalidNames = remote.Names.Where(static name => !IsValidName(name));
        PlannedTable[] missing =
            [.. invalidNames.Select(static name => new PlannedTable { Name = name, Missing = TableName.ValidateCopy(name) })];
        return (tables, missing);
    }

    private static bool IsValidName(string name) => TableName.ValidateCopy(name) is null;

    /// <summary>Returns the first reason why this site does not serve exactly the leader site's tables, or null if it does.</summary>
    private static string? FindMismatch(ServedTableSet local, string[] remoteNames)
    {
        if (local.Faults.Values.FirstOrDefault() is { } fault)
            return fault.Message;

        foreach (string name in remoteNames)
        {
            if (local.Find(name) is null)
                return $"table '{name}' has not been replicated to this site yet";
        }

        foreach (ServedTable table in local.Tables)
        {
            if (!remoteNames.Contains(table.Name))
                return $"table '{table.Name}' was deleted at the leader site, but still exists here";
            if (!table.IsInitialSyncDone)
                return table.StillSyncingMessage;
        }

        return null;
    }

    private async Task SetForwardingPausedAsync(bool isPaused, CancellationToken deadline)
    {
        writes.SetPaused(isPaused);
        await rpc.CallPeersAsync(new NodeRequest { HoldWrites = new HoldWritesRequest { Holds = isPaused } }, WriteFreePeriod, deadline);
    }

    /// <summary>
    /// Builds a table's row in the promotion's result. Reads the former leader site's revision once more, so that the operator can see
    /// whether a write arrived there after the handover.
    /// </summary>
    private async Task<PromotedTable> CreateRowAsync(ServedTable table, long finalRevision, CancellationToken deadline)
    {
        PromotedTable row = new() { Name = table.Name, Revision = (ulong)finalRevision };
        using TimeLimit limit = new(RequestTimeout, time, deadline);
        try
        {
            row.FormerLeaderRevision = (ulong)await leader.GetRevisionAsync(table, finalRevision, limit.Token);
        }
        catch (Exception e) when (e is LeaderSiteException or InvalidDataException or TableClosedException or OperationCanceledException)
        {
            // Ignore the failure: this site already leads, and the former leader site might have been stopped.
        }

        return row;
    }
}
