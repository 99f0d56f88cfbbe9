using Google.Protobuf;
using Regatta.Cli.Commands.Releases;
using Regatta.Cli.Files;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Files;

/// <summary><c>regatta apply --release</c>: writes files to a draft and releases it. Releases nothing but what the files define.</summary>
/// <param name="plan">The changes to the draft.</param>
internal sealed class FileRelease(Invocation run, StagedTable table, FilePlan plan, bool prune)
{
    private readonly KeyFolder _folder = plan.Seen.Folder;

    /// <param name="writeDraft">Carries out the plan, and returns the draft's revision.</param>
    public async Task RunAsync(Confirmation confirmation, ReleaseStatus status, Func<Task<ulong>> writeDraft, CancellationToken token)
    {
        ReleaseChanges unreleased = await table.DiffAsync(new ReleaseDiffRequest(), token);
        if ((ulong)unreleased.DraftRevision != plan.Seen.Revision)
            throw table.DraftIsChanging();
        ThrowOnOtherChanges(unreleased.Changes);

        // Readers go from the stable value, which is the first change's old one, to the last change's new value.
        ILookup<ByteString, Change> byKey = unreleased.Changes
            .Concat(plan.Changes.Select(change => change with { Key = _folder.FullKey(change.Key) })).ToLookup(static change => change.Key);
        Change[] changes =
        [
            .. byKey.Select(static steps => steps.First() with { New = steps.Last().New })
                .Where(static change => change.Old != change.New).OrderBy(static change => change.Key, Change.KeyOrder),
        ];
        List<string> notes = [.. plan.Notes];
        if (byKey.Where(static steps => steps.Count() > 1).Select(static steps => steps.Key).ToArray() is [_, ..] overwritten)
            notes.Add($"warning: this overwrites unreleased changes to {Names(overwritten)}");
        if (!await table.ReviewAsync(confirmation, status, changes, notes, ask: byKey.Count > 0, token))
            return;

        // Someone may have started a release while the user was reading.
        status = await table.RequireIdleAsync(token);
        ulong revision = await writeDraft();
        if (changes.Length == 0)
            await run.Context.Error.WriteLineAsync("nothing to release: the table already matches the files");
        await table.PrintAsync(changes.Length > 0 ? await StartAsync(revision, token) : status);
    }

    /// <summary>Showing them would not be enough: with --yes, nobody reads the plan.</summary>
    private void ThrowOnOtherChanges(IEnumerable<Change> unreleased)
    {
        ByteString[] others =
        [
            .. unreleased.Select(static change => change.Key).Except(plan.SourceKeys.Select(_folder.FullKey))
                .Where(key => !(prune && key.Span.StartsWith(_folder.Prefix.Span) && !plan.Ignores(_folder.RelativeKey(key)))),
        ];
        if (others.Length > 0)
        {
            throw new CommandException(ExitCode.Failed, $"{table.Draft} has other unreleased changes: {Names(others)}; nothing was written",
                $"review and release them with `{table.Command("start")}`, or discard them with `{table.ResetDraftCommand}`");
        }
    }

    private async Task<ReleaseStatus> StartAsync(ulong revision, CancellationToken token)
    {
        if (revision > plan.Seen.Revision + 1)
            throw NotStarted("someone else wrote to the draft after the plan was made");
        try
        {
            return await table.StartAsync((long)revision, overrideGuards: false, token);
        }
        catch (RegattaException e) when (e.Kind is not (FailureKind.OutcomeUnknown or FailureKind.Applied))
        {
            throw NotStarted(e.Message);
        }
    }

    private CommandException NotStarted(string reason) => new(
        ExitCode.Applied, $"the files are in {table.Draft}, but no release was started: {reason}",
        $"fix this and apply again, or review the draft with `{table.Command("start")}`");

    private string Names(ByteString[] keys) => FilePlan.ListSome([.. keys.Select(table.Keys.Describe)]);
}
