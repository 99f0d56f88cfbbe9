using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Readers;
using Regatta.Server.Releases.Guards;
using Regatta.Server.Sites.Lifecycle;

namespace Regatta.Server.Releases;

/// <summary>Keeps a restore from turning off staged releases, replacing a plan, or undoing a hotfix or a rollback. Thread-safe.</summary>
/// <remarks>
/// A restore is recorded in the catalogue before it reads the decision. Those steps are committed before <see cref="FenceAsync"/> reads
/// the catalogue. So at least one of them sees the other.
/// </remarks>
internal sealed class StagedRestores(
    TableCatalogue catalogue, TableReconciler reconciler, ServedTables served, StagedTables staged, CallDeadlines deadlines)
{
    /// <summary>The latest decision of a table that is about to be replaced.</summary>
    /// <param name="present">From the catalogue, after a read barrier.</param>
    /// <returns>Null if the table is not staged, or staging is being turned off.</returns>
    /// <exception cref="ServerException">The table may be staged, and this node cannot read it.</exception>
    public async Task<Decision?> FindDecisionAsync(CatalogueTable? present, CancellationToken cancellationToken)
    {
        if (present is null)
            return null;
        await reconciler.WaitAsync(present.Written, cancellationToken);
        ServedTable? table = served.Snapshot.Find(present.Name);
        bool hasCompanions = catalogue.Read().Tables
            .Any(other => StagedName.IsCompanion(other.Name) && StagedName.TableOf(other.Name) == present.Name);
        // An ordinary table needs no quorum: it may be restored because it is damaged.
        if (!hasCompanions && table?.Group.Reader.Staging.IsStaged != true)
            return null;
        if (table is not { HasArrived: true })
        {
            throw ServerError.Precondition(
                $"table '{present.Name}' uses staged releases, and this node cannot read its plan and hotfixes; nothing was changed. "
                    + $"Use another node, or discard them with `regatta table delete {present.Name}` first").ToException();
        }

        using CallDeadline deadline = deadlines.StartUnlimited(cancellationToken);
        await table.Group.BarrierBeforeWriteAsync(deadline);
        return staged.DecisionOf(table) is { } decision && Stages(decision, present.Name) ? decision : null;
    }

    /// <summary>Why a backup must not replace a table; null if it may. Errors as <see cref="FindDecisionAsync"/>.</summary>
    /// <param name="backup">The decision in the backup, if it has one.</param>
    public async Task<ServerError?> ObjectAsync(CatalogueTable? present, Decision? backup, CancellationToken cancellationToken)
    {
        if (await FindDecisionAsync(present, cancellationToken) is not { Table: var name } current
            || string.Join(" and ", Losses(current, backup)) is not { Length: > 0 } losses)
            return null;
        return ServerError.Precondition(
            $"restoring table '{name}' would {losses}; nothing was changed. To release the backup's content, restore it with "
                + $"`--tables {name} --as OLD`, then run `regatta table revert {StagedName.DraftOf(name)} --like OLD` and "
                + $"`regatta release start {name}`. To replace the table anyway, run `regatta release remove {name}` first");
    }

    /// <summary>Cancels a restore or import that may have missed one of those steps. Call this before acknowledging one.</summary>
    /// <exception cref="ServerException">The table was replaced already, or that is unknown.</exception>
    public async Task FenceAsync(ServedTable table, CallDeadline deadline)
    {
        if (!(await catalogue.Group.ReadBarrierAsync(deadline.Token)).Succeeded)
            throw Unconfirmed("the catalogue cannot be read");
        if (catalogue.Read().Restores.FirstOrDefault(one => one.Name == table.Name) is { } restore
            && await catalogue.GiveUpRestoreAsync(restore, deadline.Token) is not { Result: TxnResult })
            throw Unconfirmed("a restore is running");
        if (catalogue.Find(table.Name)?.Number != table.Incarnation.Number)
            throw Unconfirmed("the table was replaced meanwhile");

        ServerException Unconfirmed(string cause) => new(
            ErrorKind.Unknown, $"the change to table '{table.Name}' may be lost, because {cause}; repeat the command");
    }

    private static bool Stages(Decision decision, string name) => decision.Phase != ReleasePhase.Removing && decision.Table == name;

    /// <summary>An aborted release does no harm: the rings remember the abort.</summary>
    private static bool IsRolledBackSince(Decision current, Release old) =>
        old is { IsRolledBack: false, RollbackTo: 0 } && !current.Aborted.Contains(old.Id)
            && (current.Failures.Any(failure => failure.Id == old.Id)
                || (current.IsRollingBack() && old.Id > current.Find(current.Release)!.RollbackTo));

    private static IEnumerable<string> Losses(Decision current, Decision? backup)
    {
        if (backup is null || !Stages(backup, current.Table))
            yield return "turn off its staged releases";
        else if (!backup.Plan.Equals(current.Plan))
            yield return "replace its release plan";
        if (backup?.Releases.LastOrDefault(one => IsRolledBackSince(current, one)) is { } bad)
            yield return $"bring back release {bad.Id}, which was rolled back";
        string[] keys = [.. current.Hotfixes.Where(static fix => !fix.IsLifted).Except(backup?.Hotfixes ?? [])
            .Select(static fix => Excerpt.Quoted(fix.Key))];
        if (keys.Length > 0)
            yield return $"undo the hotfix of {ShortText.List(keys)}";
    }
}
