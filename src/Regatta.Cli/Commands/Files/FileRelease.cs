using Google.Protobuf;
using Regatta.Cli.Commands.Releases;
using Regatta.Cli.Files;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Files;

/// <summary>
/// <c>regatta apply --release</c>: writes files to a table's draft and starts a release. The release includes only changes that come from
/// the files.
/// </summary>
/// <param name="plan">The changes to the draft.</param>
internal sealed class FileRelease(Invocation run, StagedTable table, FilePlan plan, ReleaseChanges unreleased)
{
    private readonly KeyFolder _folder = plan.Seen.Folder;

    public FilePlan Plan => plan;

    /// <summary>
    /// Plans a release of the files. The plan also undoes changes that a failed release left in the draft, unless the files define those
    /// keys. Without this, a key added by a bad Git commit would stay in the draft after the commit was reverted.
    /// </summary>
    /// <exception cref="CommandException">
    /// The draft has unrelated changes, which would be released along with the files. A warning would not be enough, because with --yes
    /// nobody reads the plan.
    /// </exception>
    public static async Task<FileRelease> PlanAsync(Invocation run, StagedTable table, FilePlan plan, bool prune, CancellationToken token)
    {
        ReleaseChanges unreleased = await table.DiffAsync(new ReleaseDiffRequest(), token);
        if ((ulong)unreleased.Summary.DraftRevision != plan.Seen.Revision)
            throw table.DraftIsChanging();
        KeyFolder folder = plan.Seen.Folder;
        HashSet<ByteString> others = [.. unreleased.Changes.Select(static one => one.Key).Except(plan.SourceKeys.Select(folder.FullKey))
            .Where(key => !(prune && IsManaged(key)))];
        Change[] leftovers = [.. unreleased.Failed.Where(change => others.Contains(change.Key) && IsManaged(change.Key))];
        if (others.Except(leftovers.Select(static change => change.Key)).ToArray() is [_, ..] foreign)
        {
            throw new CommandException(
                ExitCode.Failed,
                $"releasing your files from the draft {table.Draft} would also release other unreleased changes: "
                + $"{Names(table, foreign)}; nothing was written",
                $"review and release those changes with `{table.Command("start")}`, or discard them with `{table.ResetDraftCommand}`");
        }

        IEnumerable<Change> resets = leftovers.Select(change => new Change(folder.RelativeKey(change.Key), change.New, change.Old));
        return new FileRelease(run, table, plan with { Changes = [.. plan.Changes, .. resets] }, unreleased);

        bool IsManaged(ByteString key) => key.Span.StartsWith(folder.Prefix.Span) && !plan.Ignores(folder.RelativeKey(key));
    }

    /// <summary>Asks for confirmation, writes the draft, and starts the release.</summary>
    /// <param name="writeDraft">Writes the planned changes to the draft, and returns the draft's revision.</param>
    /// <param name="waits">True to wait for the release to end, and to fail if it does not complete successfully.</param>
    public async Task RunAsync(
        Confirmation confirmation, ReleaseStatus status, Func<Task<ulong>> writeDraft, bool waits, CancellationToken token)
    {
        ByteString[] hotfixed = [.. status.Hotfixes.Where(static fix => !fix.IsLifted).Select(static fix => fix.Key)];
        // Combine the draft's unreleased changes and the planned changes into one net change per key, which is what readers will see.
        ILookup<ByteString, Change> byKey = unreleased.Changes
            .Concat(plan.Changes.Select(change => change with { Key = _folder.FullKey(change.Key) })).ToLookup(static change => change.Key);
        Change[] changes =
        [
            .. byKey.ExceptBy(hotfixed, static steps => steps.Key).Select(static steps => steps.First() with { New = steps.Last().New })
                .Where(static change => change.Old != change.New).OrderBy(static change => change.Key, Change.KeyOrder),
        ];
        List<string> notes = [.. plan.Notes];
        if (byKey.Where(static steps => steps.Count() > 1).Select(static steps => steps.Key).ToArray() is [_, ..] overwritten)
            notes.Add($"warning: this overwrites unreleased changes to {Names(table, overwritten)}");
        if (changes.Intersect(unreleased.Failed).Select(static change => change.Key).ToArray() is [_, ..] failed)
            notes.Add($"warning: the same change to {Names(table, failed)} has failed before");
        if (hotfixed.Length > 0)
            notes.Add($"warning: the hotfix of {Names(table, hotfixed)} stays until you run `{table.Command("hotfix", "KEY", "--lift")}`");
        if (!await table.ReviewAsync(confirmation, status, changes, notes, ask: byKey.Count > 0, token))
            return;

        // Check again: someone may have started a release while the user was reviewing the plan.
        status = await table.RequireIdleAsync(token);
        ulong revision = await writeDraft();
        if (changes.Length == 0)
            await run.Context.Error.WriteLineAsync("nothing to release: the table already matches the files");
        else
            status = await StartAsync(revision, token);
        await (waits && changes.Length > 0 ? new ReleaseWatch(run, table).FollowAsync(status, token) : table.PrintAsync(status));
    }

    private async Task<ReleaseStatus> StartAsync(ulong revision, CancellationToken token)
    {
        if (revision > plan.Seen.Revision + 1)
            throw NotStarted("someone else wrote to the draft after the plan was made");
        try
        {
            return await table.StartAsync(new StartReleaseRequest { DraftRevision = (long)revision }, token);
        }
        catch (RegattaException e) when (e.Kind is not (FailureKind.OutcomeUnknown or FailureKind.Applied))
        {
            throw NotStarted(e.Message);
        }
    }

    private CommandException NotStarted(string reason) => new(
        ExitCode.Applied, $"the files are in {table.Draft}, but no release was started: {reason}",
        $"fix this and apply again, or review the draft with `{table.Command("start")}`");

    private static string Names(StagedTable table, ByteString[] keys) => FilePlan.ListSome([.. keys.Select(table.Keys.Describe)]);
}
