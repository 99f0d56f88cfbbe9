using Google.Protobuf;
using Regatta.Cli.Commands.Releases;
using Regatta.Cli.Files;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Files;

/// <summary>
/// <c>regatta apply --release</c>: writes files to a table's draft and starts a release. The release includes only changes that come from
/// the files.
/// </summary>
/// <param name="plan">The changes to the draft.</param>
internal sealed class ApplyAsRelease(CommandInvocation run, TableReleaseClient table, FileApplyPlan plan, ReleaseChanges unreleased)
{
    private readonly KeyFolder _folder = plan.BaseState.Folder;

    public FileApplyPlan Plan => plan;

    /// <summary>The files that differ from the released content. Their keys lack the prefix.</summary>
    public KeyDiff[] ChangedFiles => [.. NetChanges.Select(change => change with { Key = _folder.RelativeKey(change.Key) })];

    private IEnumerable<KeyDiff> DraftWrites => plan.Changes.Select(change => change with { Key = _folder.FullKey(change.Key) });

    /// <summary>For each key, the draft's unreleased change and then the planned one.</summary>
    private ILookup<ByteString, KeyDiff> StepsByKey =>
        field ??= unreleased.Changes.Concat(DraftWrites).ToLookup(static change => change.Key);

    private IEnumerable<KeyDiff> NetChanges => StepsByKey.Select(static steps => steps.First() with { NewValue = steps.Last().NewValue })
        .Where(static change => change.OldValue != change.NewValue).OrderBy(static change => change.Key, KeyDiff.KeyComparer);

    /// <summary>
    /// Plans a release of the files. The plan also undoes changes that a failed release left in the draft, unless the files define those
    /// keys. Without this, a key added by a bad Git commit would stay in the draft after the commit was reverted.
    /// </summary>
    /// <exception cref="CommandException">
    /// The draft has unrelated changes, which would be released along with the files. A warning would not be enough, because with --yes
    /// nobody reads the plan.
    /// </exception>
    public static async Task<ApplyAsRelease> PlanAsync(
        CommandInvocation run, TableReleaseClient table, FileApplyPlan plan, bool prune, CancellationToken token)
    {
        ReleaseChanges unreleased = await table.DiffAsync(new ReleaseDiffRequest(), token);
        if ((ulong)unreleased.FirstPage.DraftRevision != plan.BaseState.Revision)
            throw table.DraftChangedError();
        KeyFolder folder = plan.BaseState.Folder;
        HashSet<ByteString> otherKeys =
            [.. unreleased.Changes.Select(static change => change.Key).Except(plan.SourceKeys.Select(folder.FullKey))
                .Where(key => !(prune && IsManaged(key)))];
        KeyDiff[] leftovers = [.. unreleased.PreviouslyFailed.Where(change => otherKeys.Contains(change.Key) && IsManaged(change.Key))];
        if (otherKeys.Except(leftovers.Select(static change => change.Key)).ToArray() is [_, ..] unrelatedKeys)
        {
            throw new ReleaseRaceException(
                ExitCode.Failed,
                $"releasing your files from the draft {table.DraftTableName} would also release other unreleased changes: "
                + $"{FormatKeys(table, unrelatedKeys)}; nothing was written",
                $"review and release those changes with `{table.FormatCommand("start")}`, "
                    + $"or discard them with `{table.ResetDraftCommandLine}`");
        }

        IEnumerable<KeyDiff> resets =
            leftovers.Select(change => new KeyDiff(folder.RelativeKey(change.Key), change.NewValue, change.OldValue));
        return new ApplyAsRelease(run, table, plan with { Changes = [.. plan.Changes, .. resets] }, unreleased);

        bool IsManaged(ByteString key) => key.Span.StartsWith(folder.Prefix.Span) && !plan.IsIgnored(folder.RelativeKey(key));
    }

    /// <param name="client">The client that has read the draft. Its session fails if the draft is replaced.</param>
    /// <param name="writeDraft">Writes the planned changes to the draft, and returns the draft's revision.</param>
    /// <param name="queue">Null without --wait. Otherwise this waits for the release to end, and fails unless it completes.</param>
    public async Task RunAsync(
        RegattaClient client, ConfirmationPrompt confirmation, ReleaseStatus status, Func<Task<ulong>> writeDraft, ReleaseQueue? queue,
        CancellationToken token)
    {
        ByteString[] hotfixKeys = [.. status.Hotfixes.Where(static fix => !fix.IsLifted).Select(static fix => fix.Key)];
        KeyDiff[] changes = [.. NetChanges.ExceptBy(hotfixKeys, static change => change.Key)];
        queue?.ThrowIfOvertaken(changes);
        List<string> notes = [.. plan.UserNotices];
        if (StepsByKey.Where(static steps => steps.Count() > 1).Select(static steps => steps.Key).ToArray() is [_, ..] overwrittenKeys)
            notes.Add($"warning: this overwrites unreleased changes to {FormatKeys(table, overwrittenKeys)}");
        if (changes.Intersect(unreleased.PreviouslyFailed).Select(static change => change.Key).ToArray() is [_, ..] failedKeys)
            notes.Add($"warning: the same change to {FormatKeys(table, failedKeys)} has failed before");
        if (hotfixKeys.Length > 0)
            notes.Add($"warning: the hotfix of {FormatKeys(table, hotfixKeys)} stays until you run "
                + $"`{table.FormatCommand("hotfix", "KEY", "--lift")}`");
        ReleasePreflight? preflight = null;
        if (changes.Length > 0)
            preflight = await table.PreflightAsync(DraftWrites, confirmation.IsDryRun(run), token);
        // The status can be outdated by now, and at a follower site it can lag.
        if (queue is not null && preflight?.LastStartedRevision > status.Releases.Max(static release => release.DraftRevision))
            throw new ReleaseRaceException(ExitCode.Failed, "another release has started; nothing was written", "run the command again");
        notes.AddRange(preflight?.UserNotices ?? []);
        CommandException? refusal = preflight?.GetError(AdviseOption);
        bool isConfirmed =
            await table.ShowAndConfirmAsync(confirmation, status, changes, notes, prompt: refusal is null && StepsByKey.Count > 0, token);
        if (refusal is not null)
            throw refusal;
        if (!isConfirmed)
            return;

        // Check again: someone may have started a release while the user was reviewing the plan.
        status = await table.RequireNoActiveReleaseAsync(token);
        ulong revision = await writeDraft();
        string exception = hotfixKeys.Length > 0 ? ", apart from its hotfixes" : "";
        if (changes.Length == 0)
            run.Context.StandardError.WriteLine($"nothing to release: the table already matches the files{exception}");
        else
            status = await StartAsync(client, revision, token);
        await (queue is not null && changes.Length > 0
            ? new ReleaseProgressPoller(run, table).PrintProgressUntilDoneAsync(status, token)
            : table.PrintAsync(status));
    }

    private string AdviseOption(string option) =>
        (plan.Changes.Length > 0 ? $"apply them to the table {table.DraftTableName} without --release, and " : "")
        + $"run `{table.FormatCommand("start", option)}`";

    private async Task<ReleaseStatus> StartAsync(RegattaClient client, ulong revision, CancellationToken token)
    {
        string refusal = "someone else wrote to the draft after the plan was made";
        try
        {
            if (revision <= plan.BaseState.Revision + 1)
                return await table.StartReleaseAsync(new StartReleaseRequest { DraftRevision = (long)revision }, token);
        }
        catch (RegattaException e) when (e.Kind is not (FailureKind.OutcomeUnknown or FailureKind.Applied))
        {
            refusal = e.Message;
        }

        // The draft is a table of its own, so the write and the start are not atomic. Something has changed since the preflight.
        bool isDraftUnchanged = plan.Changes.Length == 0;
        if (!isDraftUnchanged)
            isDraftUnchanged = await TryUndoAsync(client, revision, token);
        if (isDraftUnchanged)
        {
            throw new ReleaseRaceException(
                ExitCode.Failed, $"no release was started: {refusal}",
                "this command left no change in the draft; fix this and apply again");
        }

        throw new ReleaseRaceException(
            ExitCode.Applied, $"the files were written to {table.DraftTableName}, but this command started no release: {refusal}",
            $"fix this and apply again, or review the draft with `{table.FormatCommand("start")}`");
    }

    /// <summary>Restores the keys that this command wrote to the draft at the revision, except those that have changed since.</summary>
    private async Task<bool> TryUndoAsync(RegattaClient client, ulong revision, CancellationToken token)
    {
        try
        {
            // Someone else may have released the files, and a follower site's status can lag.
            ReleaseStatus status = await table.GetStatusAsync(token);
            long lastStarted = (await table.PreflightAsync([], isDryRun: true, token)).LastStartedRevision;
            // A restored value would look like a deliberate edit of a hotfix.
            if (lastStarted >= (long)revision
                || status.Hotfixes.IntersectBy(DraftWrites.Select(static write => write.Key), static fix => fix.Key).Any())
                return false;
            KeyFolderSnapshot current = await KeyFolderSnapshot.ReadAsync(client, _folder, Consistency.Global, token);
            KeyDiff[] undo =
            [
                .. plan.Changes.Where(change => current.GetModRevision(change.Key) == (change.NewValue is null ? 0 : (long)revision))
                    .Select(static change => new KeyDiff(change.Key, change.NewValue, change.OldValue)),
            ];
            return (await client.Kv.TxnAsync(new FileApplyTxnBuilder(current, undo).Request, token)).Succeeded;
        }
        catch (RegattaException)
        {
            return false;
        }
    }

    private static string FormatKeys(TableReleaseClient table, ByteString[] keys) =>
        ShortList.Format([.. keys.Select(table.RootFolder.FormatKey)]);
}
