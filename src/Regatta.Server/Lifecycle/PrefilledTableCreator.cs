using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Peer;
using Regatta.RaftLog;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Lifecycle;

/// <summary>Creates prefilled tables at the leader site, for restores, imports, drafts and rings. Thread-safe.</summary>
/// <remarks>
/// A new table stays hidden while it is filled. A single catalogue transaction then gives it its final name. A failure before that point
/// changes nothing, and a table that is being replaced stays readable until then.
/// </remarks>
internal sealed partial class PrefilledTableCreator(
    TableCatalogue catalogue, ReconciledTables reconciled, TableCapacityCheck admission, IGroupHost groups, ServerOptions options,
    TableDeletionFence deletionFence, HeldLockSurvey locks, PeerRpcClient rpc, TimeProvider time, ILogger<PrefilledTableCreator> logger)
{
    private static readonly TimeSpan AbortTimeout = TimeSpan.FromSeconds(30);
    private static readonly TimeSpan PingTimeout = TimeSpan.FromSeconds(5);

    public static readonly ServerError ConcurrentChangeError = new(
        ErrorKind.Aborted,
        "another request created or changed the table while this one was running, so nothing was restored; "
        + "check the table before you try again");

    private static readonly ServerError CancelledError = new(
        ErrorKind.Aborted,
        "the restore or creation of the table was cancelled by a concurrent operation, such as a hotfix, a rollback or another restore; "
        + "nothing was changed. Check the table before you try again");

    /// <summary>
    /// Allows only one restore at a time on this node. Restores count against a node's limit on concurrent snapshot fetches, so several at
    /// once could keep a lagging table from catching up.
    /// </summary>
    private SemaphoreSlim RestoreLock { get; } = new(1);

    /// <summary>
    /// Creates a table for an import or for staged releases (a draft or a ring). The caller must already be authorized. Cancels any
    /// unfinished attempt to create the same table, because the node that started it might be down.
    /// </summary>
    public Task<long> CreateAsync(PrefilledTableSpec table, CancellationToken cancellationToken)
    {
        return CreateAsync(ValidateAsync, preemptedName: table.Name, cancellationToken);

        async Task<PrefilledTableSpec?> ValidateAsync()
        {
            ServerError? error = await table.ValidateAsync(catalogue.Find(table.Name));
            if (error is not null)
                throw error.ToException();
            return table;
        }
    }

    /// <summary>Creates and fills a table, and waits until it is usable on this node.</summary>
    /// <param name="plan">
    /// Returns the table to create, or null if there is nothing to do. Called once this node's copy of the catalogue is up to date.
    /// </param>
    /// <param name="preemptedName">
    /// The name of an import, draft or ring whose unfinished creation is cancelled first, even if another node started it. Can be null.
    /// </param>
    /// <returns>The new table's incarnation number, or 0 if no table was created.</returns>
    /// <exception cref="ServerException">
    /// The creation failed. If the code is UNKNOWN, the table might exist anyway. Otherwise nothing was changed.
    /// </exception>
    /// <exception cref="IOException">The site cannot store the table now. Nothing was changed.</exception>
    public async Task<long> CreateAsync(Func<Task<PrefilledTableSpec?>> plan, string? preemptedName, CancellationToken cancellationToken)
    {
        await RestoreLock.WaitAsync(cancellationToken);
        try
        {
            await catalogue.CatchUpAsync(cancellationToken);
            if (await plan() is not { } table)
                return 0;
            // Clean up abandoned restores. A restore is left behind if its own cleanup failed, or if the write that started it had an
            // unknown outcome.
            await AbortAbandonedAsync(preemptedName);
            await AbortOrphanAsync(table.Name, cancellationToken);
            return await AdmitAsync(table.Name, () => RunAsync(table, cancellationToken), cancellationToken);
        }
        finally
        {
            RestoreLock.Release();
        }
    }

    /// <summary>For a dry run: throws if a node could not open one more table, or if too few nodes are up to replace this one.</summary>
    public async Task ThrowIfCannotCreateAsync(string name, CancellationToken cancellationToken)
    {
        await AdmitAsync(name, static () => Task.FromResult(true), cancellationToken);
        if (catalogue.Find(name) is { } existing)
            await deletionFence.AnnounceDeletionAsync(existing, isDryRun: true, cancellationToken);
    }

    /// <summary>Fills a new table, which clients cannot see yet, with the files of another table.</summary>
    public async Task InstallFilesAsync(ITableGroup group, ISnapshotFileSet files, CancellationToken cancellationToken)
    {
        // An empty table has nothing to install.
        if (files.Manifest.Applied.Revision == 0)
            return;
        InstallCommand install =
            await groups.StageFilesAsync(group.GroupId, files, minRevision: 1, files.Manifest.Applied.Incarnation, cancellationToken);
        await ProposeUntilRevisionAsync(
            group, install.Revision, () => group.ProposeAsync(install, cancellationToken).AsTask(), cancellationToken);
    }

    /// <summary>
    /// Repeats a proposal until the table reaches the given revision. This is safe, because a table skips changes that it already has.
    /// </summary>
    public static async Task ProposeUntilRevisionAsync(
        ITableGroup group, long revision, Func<Task<ProposalOutcome>> propose, CancellationToken cancellationToken)
    {
        while (group.Reader.Revision < revision)
        {
            ProposalOutcome outcome = await propose();
            if (outcome.Failure is not (GroupFailure.None or GroupFailure.NoLeader or GroupFailure.Unknown))
                throw new IOException($"the copy could not be installed: {outcome.Reason}");
            cancellationToken.ThrowIfCancellationRequested();
        }
    }

    /// <summary>
    /// Cleans up the restores that were left unfinished by this node's previous run, or by a node that has left the site.
    /// </summary>
    public async Task CleanUpAtStartupAsync(CancellationToken cancellationToken)
    {
        // If a restore is running, it has done this cleanup already.
        if (!await RestoreLock.WaitAsync(TimeSpan.Zero, cancellationToken))
            return;
        try
        {
            await AbortAbandonedAsync();
        }
        finally
        {
            RestoreLock.Release();
        }
    }

    /// <summary>
    /// Cancels the unfinished restores that were started by this node, or by a node that has left the site. Must not be called while this
    /// node is running a restore.
    /// </summary>
    /// <param name="preemptedName">
    /// A table name. If any node is still creating this table for an import, a draft or a ring, that attempt is cancelled too.
    /// </param>
    private async Task AbortAbandonedAsync(string? preemptedName = null)
    {
        foreach (PendingRestore restore in catalogue.Read().Restores.Where(restore => IsAbandoned(restore) || IsPreempted(restore)))
            await AbortAsync(restore);

        bool IsAbandoned(PendingRestore restore) =>
            restore.NodeId == options.RaftNodeId || groups.Membership.Nodes.All(node => node.Id != restore.NodeId);

        bool IsPreempted(PendingRestore restore) =>
            restore.Name == preemptedName && (restore.Import is not null || StagedTableNames.IsDraftOrRing(restore.Name));
    }

    /// <summary>
    /// Cancels another node's restore of this table if that node does not answer, so that a restore can be repeated while it is down. If
    /// the node is only slow, its restore fails and changes nothing.
    /// </summary>
    private async Task AbortOrphanAsync(string name, CancellationToken cancellationToken)
    {
        NodeRequest ping = new() { Arrivals = new() };
        if (catalogue.Read().Restores.FirstOrDefault(restore => restore.Name == name && restore.NodeId != options.RaftNodeId) is { } orphan
            && await rpc.TryCallAsync(orphan.NodeId, ping, PingTimeout, cancellationToken) is null)
        {
            cancellationToken.ThrowIfCancellationRequested();
            await AbortAsync(orphan);
        }
    }

    private Task<T> AdmitAsync<T>(string name, Func<Task<T>> create, CancellationToken cancellationToken)
    {
        if (catalogue.Find(name) is null)
            return admission.RunAsync(create, cancellationToken);
        return admission.RunReplacementAsync(create, cancellationToken);
    }

    private async Task<long> RunAsync(PrefilledTableSpec table, CancellationToken cancellationToken)
    {
        string name = table.Name;
        PendingRestore restore = await BeginAsync(table, cancellationToken);
        bool isFilled = false;
        try
        {
            await reconciled.WaitForCatalogueRevisionAsync(restore.Revision, cancellationToken);
            if (!groups.TryGet(restore.Table.GroupId, out ITableGroup? group))
                throw new IOException("this node cannot open another table; its log says why");
            await table.FillAsync(restore, group);
            isFilled = true;
            await CommitAsync(restore, table, cancellationToken);
        }
        catch (Exception) when (!isFilled && catalogue.FindTombstone(restore.Table.GroupId) is not null)
        {
            table.Freeze?.ThrowIfEnded();
            throw CancelledError.ToException(WriteOutcome.NotApplied);
        }
        catch
        {
            // Cancel the restore. This has no effect if the restore completed despite the error.
            await AbortAsync(restore);
            throw;
        }

        if (table.IsDryRun)
        {
            await AbortAsync(restore);
            return 0;
        }

        try
        {
            await reconciled.WaitForCatalogueRevisionAsync(catalogue.Group.Reader.Revision, cancellationToken);
            return restore.IncarnationNumber;
        }
        catch (Exception e) when (e is OperationCanceledException or TableClosedException)
        {
            throw new ServerException(
                ErrorKind.Unknown,
                $"table '{name}' was restored, but this node does not serve it yet; do not repeat the restore", WriteOutcome.Applied);
        }
    }

    private async Task<PendingRestore> BeginAsync(PrefilledTableSpec table, CancellationToken cancellationToken)
    {
        (string name, long firstRevision, TableImport? import) = (table.Name, table.FirstRevision, table.Import);
        long freezeId = table.Freeze?.Id ?? 0;
        long epoch = catalogue.Epoch.Number;
        ProposalOutcome outcome =
            await catalogue.BeginRestoreAsync(name, options.RaftNodeId, epoch, firstRevision, import, freezeId, cancellationToken);
        if (outcome.Result is not TxnResult result)
            throw new IOException($"the restore could not begin: {outcome.Reason}");
        if (result.Succeeded)
            return new PendingRestore(name, CatalogueKeys.IncarnationNumber(epoch, result.Revision), options.RaftNodeId,
                firstRevision)
            { Import = import, FreezeId = freezeId };
        long nodeId = catalogue.Read().Restores.FirstOrDefault(restore => restore.Name == name)?.NodeId ?? 0;
        if (nodeId == 0)
            throw new ServerException(ErrorKind.AlreadyExists, $"another restore or import of table '{name}' was in progress; try again");
        throw new ServerException(
            ErrorKind.AlreadyExists,
            $"table '{name}' is being restored by node {nodeId}; wait for it to finish, or use another table name. "
                + $"If the restore was interrupted, restart node {nodeId}");
    }

    private async Task CommitAsync(PendingRestore restore, PrefilledTableSpec table, CancellationToken cancellationToken)
    {
        // Count the proposals whose outcome is unknown. Such a proposal can still be applied later, even if an up-to-date read does not
        // show it yet. If there are any, an error must not claim that nothing was changed.
        int unknownAttempts = 0;
        long retiredNumber = 0;
        try
        {
            while (true)
            {
                await catalogue.CatchUpAsync(cancellationToken);
                CatalogueTable? existing = catalogue.Find(restore.Name);
                // An earlier attempt, whose outcome was unknown, has succeeded.
                if (existing?.IncarnationNumber == restore.IncarnationNumber)
                    return;
                if (await table.ValidateAsync(existing) is { } error)
                    throw error.ToException(WriteOutcome.NotApplied);
                table.Freeze?.ThrowUnlessCovers(existing);
                // Never replace a table with one that has a lower incarnation number, or sessions and watches would confuse the two.
                if (existing?.IncarnationNumber > restore.IncarnationNumber)
                    throw ConcurrentChangeError.ToException(WriteOutcome.NotApplied);
                if (existing is not null && existing.IncarnationNumber != retiredNumber)
                {
                    await deletionFence.AnnounceDeletionAsync(existing, table.IsDryRun, cancellationToken);
                    retiredNumber = existing.IncarnationNumber;
                    // Repeat the checks. The catalogue might have changed while we marked the old table as about to be replaced.
                    continue;
                }

                if (table.IsDryRun)
                    return;
                LockReservation[] heldLocks =
                    existing is null || table.Freeze is null ? [] : await locks.FindAsync(existing, cancellationToken);
                unknownAttempts++;
                ProposalOutcome outcome =
                    await catalogue.CompleteRestoreAsync(restore, table.Lineage, existing, heldLocks, cancellationToken);
                if (outcome.Result is TxnResult { Succeeded: true })
                    return;
                if (outcome.Failure != GroupFailure.Unknown)
                    unknownAttempts--;
                if (outcome.Result is NotLeaderSiteResult)
                    throw ServerError.NotLeaderSite.ToException();
                if (outcome.Failure is not (GroupFailure.None or GroupFailure.NoLeader or GroupFailure.Unknown))
                    throw new IOException($"the restored table could not be added to the catalogue: {outcome.Reason}");
                // The transaction fails if the restore was cancelled, its freeze has ended, or another table has taken the name. The next
                // round finds the last two.
                if (outcome.Failure == GroupFailure.None && !catalogue.Read().Restores.Contains(restore))
                    throw CancelledError.ToException(WriteOutcome.NotApplied);
                cancellationToken.ThrowIfCancellationRequested();
            }
        }
        catch (Exception) when (unknownAttempts > 0)
        {
            throw new ServerException(
                ErrorKind.Unknown,
                $"the last step of the restore was not confirmed, so table '{restore.Name}' may or may not have been restored: "
                + "check its contents before you repeat the restore");
        }
    }

    /// <summary>
    /// Cancels a restore and discards the table that it was filling. If this fails, the node tries again at its next restore or startup.
    /// </summary>
    [SuppressMessage("Design", "CA1031", Justification = "The error that ended the restore matters, not this one.")]
    private async Task AbortAsync(PendingRestore restore)
    {
        using CancellationTokenSource limit = new(AbortTimeout, time);
        try
        {
            ProposalOutcome outcome = await catalogue.AbortRestoreAsync(restore, limit.Token);
            if (outcome.Result is not TxnResult result)
                throw new IOException(outcome.Reason);
            if (result.Succeeded)
                LogGivenUp(restore.Name, restore.Table.GroupId);
        }
        catch (Exception e)
        {
            LogNotGivenUp(e, restore.Name, restore.Table.GroupId);
        }
    }

    [LoggerMessage(LogLevel.Information, "The restore of table {Table} (group {GroupId}) was given up; nothing was changed")]
    private partial void LogGivenUp(string table, long groupId);

    [LoggerMessage(LogLevel.Warning,
        "Cleanup of the incomplete restore of table {Table} (group {GroupId}) failed. The node tries again at the next restore or start")]
    private partial void LogNotGivenUp(Exception cause, string table, long groupId);
}
