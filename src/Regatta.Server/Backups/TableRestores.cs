using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.RaftLog;
using Regatta.Replication.Feed;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Members;
using Regatta.Server.Options;
using Regatta.Server.Releases.Steps;
using Regatta.Server.Sites;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Backups;

/// <summary>
/// Restores tables from backups, at the leader site. The files are installed in a new, hidden table; then one transaction on the catalogue
/// (the site's list of tables) gives that table its final name. So a failed restore changes nothing, and a table that is being replaced
/// stays usable until that transaction. An import creates its table in the same way. Thread-safe.
/// </summary>
internal sealed partial class TableRestores(
    TableCatalogue catalogue, TableReconciler reconciler, TableAdmission admission, IGroupHost groups, Authorizer access,
    SiteLeadership leadership, ServedTables served, HistoryBreaks breaks, NodeDirectory directory, ServerOptions options, TimeProvider time,
    StagedRestores staged, ILogger<TableRestores> logger)
{
    private static readonly TimeSpan GiveUpTimeout = TimeSpan.FromSeconds(30);

    private static readonly ServerError Elsewhere = ServerError.Precondition(
        "tables are restored at the leader site and reach all sites from there: send this to one of its nodes that has tables.enabled");

    private static readonly ServerError Exists =
        new(ErrorKind.AlreadyExists,
            "a table of that name exists, and nothing was changed: restore under another name, or ask for its replacement");

    private static readonly ServerError IsNewer =
        new(ErrorKind.Aborted, "a table of that name was created meanwhile, and nothing was changed: restore again");

    private static readonly ServerError Cancelled = new(
        ErrorKind.Aborted, "a plan, hotfix, rollback or another attempt for this table came first, and nothing was changed: try again");

    /// <summary>One restore at a time, so that nodes that lag can still get their snapshots.</summary>
    private SemaphoreSlim Turn { get; } = new(1);

    /// <summary>Completes when the table can be used on this node.</summary>
    /// <param name="read">Reads a part of a file: its position in the list, the offset and the number of bytes.</param>
    /// <returns>The number of the table's incarnation; 0 for a dry run.</returns>
    /// <exception cref="ServerException">
    /// It was refused, and nothing was changed. With UNKNOWN its outcome is unknown, or it was done.
    /// </exception>
    /// <exception cref="InvalidDataException">The copy is damaged; nothing was changed.</exception>
    /// <exception cref="IOException">The site cannot store it now; nothing was changed.</exception>
    public async Task<long> RestoreAsync(
        Call call, RestoreTable table, Func<int, long, int, CancellationToken, Task<ReadOnlyMemory<byte>>> read,
        CancellationToken cancellationToken)
    {
        call.AuditDetail = table.DryRun ? "dry run" : null;
        Admit(call, table.Name);
        SnapshotManifest manifest = CopyMessages.Read(table.Files ?? throw ServerError.Invalid("the copy has no files").ToException());
        return await InstallAsync(table, manifest, read, cancellationToken);
    }

    /// <summary>
    /// Restores a backup in the format of Go Regatta, and replaces an existing table, as Go Regatta does.
    /// Errors as <see cref="RestoreAsync"/>.
    /// </summary>
    public async Task RestoreGoBackupAsync(
        Call call, string name, IAsyncEnumerable<ReadOnlyMemory<byte>> chunks, CancellationToken cancellationToken)
    {
        Admit(call, name);
        using ReceivedSnapshot backup =
            await ReceivedSnapshot.ReceiveAsync(chunks, directory.ScratchPath, () => groups.DiskShortage, cancellationToken);
        // The backup has no revisions. Its keys get one that no table of this name has used.
        long revision = breaks.Above(KnownRevision(name), bump: 0);
        await using ITableFiles files = await groups.BuildAsync(
            catalogue.Incarnation, revision, epoch: default, backup.Pages(revision, cancellationToken).ToAsyncEnumerable(),
            cancellationToken);
        await InstallAsync(new RestoreTable { Name = name, Replace = true }, files.Manifest, files.ReadAsync, cancellationToken);
    }

    private void Admit(Call call, string name)
    {
        access.Authorize(call, RequiredAccess.Admin(name));
        access.CheckTablesToken(call);
        if (StagedName.IsRing(name))
        {
            throw ServerError.Invalid("a ring cannot be restored; restore its staged table, or choose another name with --as")
                .ToException();
        }

        if (StagedName.Problem(name) is { } problem)
            throw ServerError.Invalid(problem).ToException();
        if (!options.TablesEnabled || !leadership.Leads)
            throw Elsewhere.ToException();
    }

    private async Task<long> InstallAsync(
        RestoreTable table, SnapshotManifest manifest, Func<int, long, int, CancellationToken, Task<ReadOnlyMemory<byte>>> read,
        CancellationToken cancellationToken)
    {
        (string name, bool replaces) = (table.Name, table.Replace);
        breaks.ThrowIfClockIsWrong(table.BumpRevision);
        await Turn.WaitAsync(cancellationToken);
        try
        {
            await BarrierAsync(cancellationToken);
            if (!replaces && catalogue.Find(name) is not null)
                throw Exists.ToException();
            if (table.DryRun && await staged.FindDecisionAsync(catalogue.Find(name), cancellationToken) is null)
                return 0;
            // Of a restore whose begin had an unknown outcome, or that could not be given up.
            await GiveUpFormerAsync(cancellationToken);
            long first = breaks.Above(Math.Max(manifest.Applied.Revision, KnownRevision(name)), table.BumpRevision);
            Decision? backup = null;
            NewTable restored = new(
                name, first, Import: null,
                async (restore, group) =>
                {
                    await InstallFilesAsync(group, manifest, read, cancellationToken);
                    using (StagedView view = new(group.Reader, manifest.Applied.Incarnation))
                        backup = view.ReadDecision();
                    if (!table.DryRun)
                        await BreakHistoryAsync(restore, group, cancellationToken);
                },
                async present => present is not null && !replaces
                    ? Exists
                    : await staged.ObjectAsync(present, backup, cancellationToken) ?? (KnownRevision(name) >= first ? IsNewer : null),
                table.DryRun);
            long number = await admission.RunAsync(() => RunAsync(restored, cancellationToken), cancellationToken);
            if (!table.DryRun)
                LogRestored(name, CatalogueKeys.GroupOf(number), manifest.Applied.Revision);
            return number;
        }
        finally
        {
            Turn.Release();
        }
    }

    /// <summary>
    /// Creates the table of an import, a draft or a ring, for a caller that is authorized. It takes over from an unfinished attempt for
    /// that name, whose node may be down. Result and errors are those of <see cref="RestoreAsync"/>.
    /// </summary>
    public async Task<long> CreateAsync(NewTable table, CancellationToken cancellationToken)
    {
        await Turn.WaitAsync(cancellationToken);
        try
        {
            await BarrierAsync(cancellationToken);
            if (await table.ObjectAsync(catalogue.Find(table.Name)) is { } objection)
                throw objection.ToException();
            await GiveUpFormerAsync(cancellationToken, takesOver: table.Name);
            return await admission.RunAsync(() => RunAsync(table, cancellationToken), cancellationToken);
        }
        finally
        {
            Turn.Release();
        }
    }

    /// <summary>Fills a hidden table with the files of another table.</summary>
    public async Task InstallFilesAsync(
        ITableGroup group, SnapshotManifest manifest, Func<int, long, int, CancellationToken, Task<ReadOnlyMemory<byte>>> read,
        CancellationToken cancellationToken)
    {
        // An empty table has nothing to install.
        if (manifest.Applied.Revision == 0)
            return;
        InstallCommand install = await groups.StageAsync(
            group.GroupId, new OfferedFiles(manifest, read).AnswerAsync, leastRevision: 1, manifest.Applied.Incarnation, cancellationToken);
        await ReachAsync(group, install.Revision, () => group.ProposeAsync(install, cancellationToken).AsTask(), cancellationToken);
    }

    /// <summary>Repeats a proposal until the table has a revision. That is safe: a table skips what it has already.</summary>
    public static async Task ReachAsync(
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

    /// <summary>Gives up the restores that ended with this node's last run, or with a node that has left the site.</summary>
    public async Task GiveUpAtStartAsync(CancellationToken cancellationToken)
    {
        // A restore that runs already has done it.
        if (!await Turn.WaitAsync(TimeSpan.Zero, cancellationToken))
            return;
        try
        {
            await GiveUpFormerAsync(cancellationToken);
        }
        finally
        {
            Turn.Release();
        }
    }

    /// <summary>Must not run beside a restore.</summary>
    /// <param name="takesOver">Also gives up another node's attempt to create this imported table, draft or ring.</param>
    private async Task GiveUpFormerAsync(CancellationToken cancellationToken, string? takesOver = null)
    {
        foreach (CatalogueRestore restore in (await catalogue.ReadAsync(cancellationToken)).Restores.Where(
            restore => restore.NodeId == options.RaftNodeId || groups.Membership.Nodes.All(node => node.Id != restore.NodeId)
                || (restore.Name == takesOver && (restore.Import is not null || StagedName.IsCompanion(restore.Name)))))
            await GiveUpAsync(restore);
    }

    /// <summary>The highest revision that this node knows of any table of that name.</summary>
    private long KnownRevision(string name) => Math.Max(
        Math.Max(catalogue.FormerRevision(name) ?? 0, catalogue.Find(name)?.First ?? 0),
        served.Snapshot.Find(name)?.Group.Reader.Revision ?? 0);

    private async Task<long> RunAsync(NewTable table, CancellationToken cancellationToken)
    {
        string name = table.Name;
        CatalogueRestore restore = await BeginAsync(name, table.First, table.Import, cancellationToken);
        bool isFilled = false;
        try
        {
            await reconciler.WaitAsync(restore.Revision, cancellationToken);
            if (!groups.TryGet(restore.Table.GroupId, out ITableGroup? group))
                throw new IOException("this node cannot open another table; its log says why");
            await table.FillAsync(restore, group);
            isFilled = true;
            await NameAsync(restore, table, cancellationToken);
        }
        catch (Exception) when (!isFilled && catalogue.FindTombstone(restore.Table.GroupId) is not null)
        {
            throw Cancelled.ToException();
        }
        catch
        {
            // No effect if the table has its name.
            await GiveUpAsync(restore);
            throw;
        }

        if (table.IsDryRun)
        {
            await GiveUpAsync(restore);
            return 0;
        }

        try
        {
            await reconciler.WaitAsync(catalogue.Group.Reader.Revision, cancellationToken);
            return restore.Number;
        }
        catch (Exception e) when (e is OperationCanceledException or ObjectDisposedException)
        {
            throw new ServerException(
                ErrorKind.Unknown, $"table '{name}' is restored; this node does not serve it yet", WriteOutcome.Applied);
        }
    }

    private async Task<CatalogueRestore> BeginAsync(string name, long first, TableImport? import, CancellationToken cancellationToken)
    {
        long epoch = catalogue.Epoch.Number;
        ProposalOutcome outcome = await catalogue.BeginRestoreAsync(name, options.RaftNodeId, epoch, first, import, cancellationToken);
        if (outcome.Result is not TxnResult begun)
            throw new IOException($"the restore could not begin: {outcome.Reason}");
        if (begun.Succeeded)
            return new CatalogueRestore(name, CatalogueKeys.NumberOf(epoch, begun.Revision), options.RaftNodeId, first) { Import = import };
        long other = (await catalogue.ReadAsync(cancellationToken)).Restores.FirstOrDefault(restore => restore.Name == name)?.NodeId ?? 0;
        throw new ServerError(
            ErrorKind.AlreadyExists,
            $"a table of that name is being restored by node {other}; if that has ended, start that node again, "
                + "or restore under another name").ToException();
    }

    private async Task BreakHistoryAsync(CatalogueRestore restore, ITableGroup group, CancellationToken cancellationToken)
    {
        Incarnation incarnation = new(catalogue.History, restore.Number);
        if (group.Reader.Staging.IsRing)
        {
            using StagedView ring = new(group.Reader, incarnation);
            ReleaseCommand unstage = RingCommands.Unstage(ring);
            await ReachAsync(group, unstage.Revision, () => group.ProposeAsync(unstage, cancellationToken).AsTask(), cancellationToken);
        }

        BreakCommand jump = new(restore.First, default, incarnation) { After = group.Reader.Break.Revision };
        await ReachAsync(group, restore.First, () => breaks.ProposeAsync(restore.Name, group, jump, cancellationToken), cancellationToken);
    }

    private async Task NameAsync(CatalogueRestore restore, NewTable table, CancellationToken cancellationToken)
    {
        // An attempt with an unknown outcome can still be applied after a barrier, so no later error may say that nothing was changed.
        int unknownAttempts = 0;
        try
        {
            while (true)
            {
                await BarrierAsync(cancellationToken);
                CatalogueTable? present = catalogue.Find(restore.Name);
                // By an earlier attempt, whose outcome was unknown.
                if (present?.Number == restore.Number)
                    return;
                if (await table.ObjectAsync(present) is { } objection)
                    throw objection.ToException();
                if (table.IsDryRun)
                    return;
                // Incarnations of a name only grow, or sessions and watches would take the old table for the new one.
                if (present?.Number > restore.Number)
                    throw IsNewer.ToException();
                unknownAttempts++;
                ProposalOutcome outcome = await catalogue.EndRestoreAsync(restore, present, cancellationToken);
                if (outcome.Result is TxnResult { Succeeded: true })
                    return;
                if (outcome.Failure != GroupFailure.Unknown)
                    unknownAttempts--;
                if (outcome.Result is NotLeadingResult)
                    throw ServerError.NotLeaderSite.ToException();
                if (outcome.Failure is not (GroupFailure.None or GroupFailure.NoLeader or GroupFailure.Unknown))
                    throw new IOException($"the table could not get its name: {outcome.Reason}");
                // The name has changed hands, so look again; or somebody has ended the restore.
                if (outcome.Failure == GroupFailure.None && !(await catalogue.ReadAsync(cancellationToken)).Restores.Contains(restore))
                    throw Cancelled.ToException();
                cancellationToken.ThrowIfCancellationRequested();
            }
        }
        catch (Exception) when (unknownAttempts > 0)
        {
            throw new ServerException(
                ErrorKind.Unknown, $"whether table '{restore.Name}' was restored is unknown: read it before you repeat the restore");
        }
    }

    private async Task BarrierAsync(CancellationToken cancellationToken)
    {
        while (true)
        {
            BarrierOutcome outcome = await catalogue.Group.ReadBarrierAsync(cancellationToken);
            if (outcome.Succeeded)
                return;
            cancellationToken.ThrowIfCancellationRequested();
            if (outcome.Failure != GroupFailure.NoLeader)
                throw new IOException($"the catalogue cannot be read: {outcome.Reason}");
        }
    }

    /// <summary>If that fails, the next restore or start of this node does it.</summary>
    [SuppressMessage("Design", "CA1031", Justification = "The error that ended the restore matters, not this one.")]
    private async Task GiveUpAsync(CatalogueRestore restore)
    {
        using CancellationTokenSource limit = new(GiveUpTimeout, time);
        try
        {
            ProposalOutcome outcome = await catalogue.GiveUpRestoreAsync(restore, limit.Token);
            if (outcome.Result is not TxnResult ended)
                throw new IOException(outcome.Reason);
            if (ended.Succeeded)
                LogGivenUp(restore.Name, restore.Table.GroupId);
        }
        catch (Exception e)
        {
            LogNotGivenUp(e, restore.Name, restore.Table.GroupId);
        }
    }

    [LoggerMessage(LogLevel.Information, "Table {Table} (group {GroupId}) was restored from a copy at revision {Revision}")]
    private partial void LogRestored(string table, long groupId, long revision);

    [LoggerMessage(LogLevel.Information, "The restore of table {Table} (group {GroupId}) was given up; nothing was changed")]
    private partial void LogGivenUp(string table, long groupId);

    [LoggerMessage(LogLevel.Warning,
        "What was restored of table {Table} (group {GroupId}) could not be deleted. The next restore at this node, or its next start, "
            + "tries again")]
    private partial void LogNotGivenUp(Exception cause, string table, long groupId);
}
