using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Guards;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Lifecycle;
using Regatta.Tables;

namespace Regatta.Server.Features.Releases;

/// <summary>
/// Ensures that restoring a table from a backup does not turn off staged releases, replace the release plan, or undo a hotfix or rollback.
/// Thread-safe.
/// </summary>
/// <remarks>
/// A restore first registers itself in the catalogue, and then reads the release state. A plan change, hotfix or rollback does the reverse:
/// it first commits the release state, and then looks for restores in the catalogue (<see cref="AbortRunningRestoreAsync"/>). So if the two
/// run concurrently, at least one sees the other.
/// </remarks>
internal sealed class StagedTableRestoreGuard(
    TableCatalogue catalogue, ReconciledTables reconciled, ServedTables served, StagedTables staged, CallDeadlinePool deadlines)
    : IRestoreGuard
{
    public async Task<bool> ProtectsAsync(CatalogueTable? existing, CancellationToken cancellationToken) =>
        await FindDecisionAsync(existing, cancellationToken) is not null;

    public RestoreCheck CreateCheck(ITableReader copy, Incarnation source, string nameInBackup)
    {
        using StagedView view = new(copy, source);
        Decision? backup = view.ReadDecision();
        return (existing, token) => CheckRestoreAsync(existing, backup, nameInBackup, token);
    }

    /// <summary>Turns a copy of a ring table, or of a staged table with another name, into an ordinary table.</summary>
    public async Task DetachAsync(ITableGroup copy, string name, Incarnation incarnation, CancellationToken cancellationToken)
    {
        if (!copy.Reader.RevisionScheme.IsStaged)
            return;
        using StagedView view = new(copy.Reader, incarnation);
        bool staysStaged = !view.Staging.IsRingCopy && view.ReadDecision()?.Table == name;
        if (staysStaged)
            return;
        ReleaseCommand unstage = RingCommands.Unstage(view);
        await PrefilledTableCreator.ProposeUntilRevisionAsync(
            copy, unstage.NewRevision, () => copy.ProposeAsync(unstage, cancellationToken).AsTask(), cancellationToken);
    }

    /// <summary>Returns the latest release state of a table that a restore is about to replace.</summary>
    /// <param name="existing">The table's catalogue entry, read after a read barrier. Null if the table does not exist.</param>
    /// <returns>Null if the table is not staged, or staging is being turned off.</returns>
    /// <exception cref="ServerException">The table appears to be staged, but this node cannot read it.</exception>
    private async Task<Decision?> FindDecisionAsync(CatalogueTable? existing, CancellationToken cancellationToken)
    {
        if (existing is null)
            return null;
        await reconciled.WaitForCatalogueRevisionAsync(existing.ModRevision, cancellationToken);
        ServedTable? table = served.Snapshot.Find(existing.Name);
        bool hasCompanions = catalogue.Read().Tables
            .Any(other => StagedTableNames.IsDraftOrRing(other.Name) && StagedTableNames.TableOf(other.Name) == existing.Name);
        // Skip the read barrier for an ordinary table. The table might be damaged and have no quorum, and restoring it must still work.
        if (!hasCompanions && table?.Group.Reader.RevisionScheme.IsStaged != true)
            return null;
        if (table is not { IsInitialSyncDone: true })
        {
            string cause = table is null ? "this node cannot open the table" : "the table has not been replicated to this node yet";
            string lastResort = "";
            if (table is null)
                lastResort = ". If no node can open it, discard its keys, plan and hotfixes with "
                    + $"`regatta table delete {existing.Name}`, then restore";
            throw ServerError.FailedPrecondition(
                $"cannot restore staged table '{existing.Name}': "
                    + $"the restore must read the existing table to keep its release plan and hotfixes, but {cause}; "
                    + $"nothing was changed. Try another node{lastResort}").ToException();
        }

        using CallDeadline deadline = deadlines.StartUnlimited(cancellationToken);
        await table.Group.BarrierBeforeWriteAsync(deadline);
        return staged.GetDecision(table) is { } decision && IsStagedAs(decision, existing.Name) ? decision : null;
    }

    /// <summary>
    /// Returns an error if restoring the backup would lose release state such as a hotfix, or null otherwise. Throws like
    /// <see cref="FindDecisionAsync"/>.
    /// </summary>
    /// <param name="backup">The release state stored in the backup, if any.</param>
    private async Task<ServerError?> CheckRestoreAsync(
        CatalogueTable? existing, Decision? backup, string nameInBackup, CancellationToken cancellationToken)
    {
        if (await FindDecisionAsync(existing, cancellationToken) is not { Table: var name } current
            || string.Join(" and ", DescribeLosses(current, backup)) is not { Length: > 0 } losses)
            return null;
        return ServerError.FailedPrecondition(
            $"restoring table '{name}' would {losses}; nothing was changed. To roll out the backup's data as a staged release instead, "
            + $"repeat `regatta backup restore` with `--tables {nameInBackup} --as TEMP_TABLE`, "
            + $"then run `regatta table revert {StagedTableNames.DraftOf(name)} --like TEMP_TABLE` and `regatta release start {name}`. "
            + $"To replace the table anyway, first turn off staged releases with `regatta release remove {name}`");
    }

    /// <summary>
    /// Aborts any running restore or import of the table, because it could undo a plan change, hotfix or rollback that was just committed.
    /// Call this before acknowledging such a change.
    /// </summary>
    /// <exception cref="ServerException">The table has already been replaced, or this node cannot rule that out.</exception>
    public async Task AbortRunningRestoreAsync(ServedTable table, CallDeadline deadline)
    {
        if (!(await catalogue.Group.ReadBarrierAsync(deadline.Token)).Succeeded)
            throw UnconfirmedError("this node could not check whether a restore is overwriting it");
        if (catalogue.Read().Restores.FirstOrDefault(entry => entry.Name == table.Name) is { } restore
            && await catalogue.AbortRestoreAsync(restore, deadline.Token) is not { Result: TxnResult })
            throw UnconfirmedError("a running restore may overwrite it");
        if (catalogue.Find(table.Name)?.IncarnationNumber != table.Incarnation.Number)
            throw UnconfirmedError("may be lost, because the table was replaced meanwhile");

        ServerException UnconfirmedError(string cause) => new(
            ErrorKind.Unknown, $"the change to table '{table.Name}' was committed, but {cause}; repeat the command");
    }

    private static bool IsStagedAs(Decision decision, string name) => decision.Phase != ReleasePhase.Removing && decision.Table == name;

    /// <summary>
    /// Whether a release was rolled back after the backup was taken, so that restoring the backup would undo the rollback. A release that
    /// was aborted before it completed does not count, because the ring tables record the abort, and that record survives a restore.
    /// </summary>
    private static bool IsRolledBackSince(Decision current, Release old)
    {
        if (old.IsRolledBack || old.RollbackTo != 0 || current.Aborted.Contains(old.Id))
            return false;
        if (current.Failures.Any(failure => failure.Id == old.Id))
            return true;
        return current.IsRollingBack() && old.Id > current.FindRelease(current.Release)!.RollbackTo;
    }

    private static IEnumerable<string> DescribeLosses(Decision current, Decision? backup)
    {
        if (backup is null || !IsStagedAs(backup, current.Table))
            yield return "turn off its staged releases";
        else if (!backup.Plan.IsSameAs(current.Plan))
            yield return "replace its release plan";
        if (backup?.Releases.LastOrDefault(release => IsRolledBackSince(current, release)) is { } rolledBack)
            yield return $"bring back release {rolledBack.Name(withMessage: false)}, which was rolled back";
        string[] keys = [.. current.Hotfixes.Where(static fix => !fix.IsLifted).Except(backup?.Hotfixes ?? [])
            .Select(static fix => TextExcerpt.Quoted(fix.Key))];
        if (keys.Length > 0)
            yield return $"undo the hotfix of {NameList.FormatBriefly(keys)}";
    }
}
