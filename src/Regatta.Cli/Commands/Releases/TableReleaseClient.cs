using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;
using Regatta.Security;

namespace Regatta.Cli.Commands.Releases;

/// <summary>The changes of a release, combined from all pages of a <see cref="ReleaseDiff"/>.</summary>
/// <param name="PreviouslyFailed">The changes that were also part of an earlier release that was aborted or rolled back.</param>
/// <param name="FirstPage">The first page, which has the fields that describe the whole diff.</param>
internal sealed record ReleaseChanges(IReadOnlyList<KeyDiff> Changes, IReadOnlyList<KeyDiff> PreviouslyFailed, ReleaseDiff FirstPage)
{
    public IEnumerable<string> UserNotices => FirstPage.Warnings.Select(static text => "warning: " + KeyFileTree.EscapeForDisplay(text));
}

internal sealed class TableReleaseClient(CommandInvocation run, string name)
{
    private const string DraftSuffix = "@draft";

    /// <summary>A long timeout, because the server reads the whole table and its draft to compare them.</summary>
    private static readonly TimeSpan DraftDiffTimeout = TimeSpan.FromMinutes(1);

    public string TableName => name;

    public string DraftTableName => name + DraftSuffix;

    public KeyFolder RootFolder => new(ByteString.CopyFromUtf8(name), ByteString.Empty);

    public string ResetDraftCommandLine =>
        $"regatta table revert {UntrustedText.ShellQuote(DraftTableName)} --like "
        + $"{UntrustedText.ShellQuote(name)}{run.SuggestedFlags.CurrentFlagsText}";

    public static Positional<string> CreateTableArgument() => new("TABLE", "Name of the table, without @draft.");

    /// <summary>Returns the staged table if --table names its draft (TABLE@draft), and null otherwise.</summary>
    public static TableReleaseClient? FindIfTableIsDraft(CommandInvocation run) =>
        run.Table.EndsWith(DraftSuffix, StringComparison.Ordinal) ? new(run, run.Table[..^DraftSuffix.Length]) : null;

    public string FormatCommand(string verb, params string[] options) =>
        string.Join(' ', ["regatta release", verb, .. options.Prepend(name).Select(UntrustedText.ShellQuote)])
        + run.SuggestedFlags.CurrentFlagsText;

    public Task<ReleaseStatus> GetStatusAsync(CancellationToken token) =>
        run.Client.Releases.StatusAsync(new ReleaseStatusRequest { Table = name }, token);

    /// <exception cref="CommandException">A release is in progress.</exception>
    public async Task<ReleaseStatus> RequireNoActiveReleaseAsync(CancellationToken token)
    {
        ReleaseStatus status = await GetStatusAsync(token);
        if (GetInProgressError(status) is { } error)
            throw error;
        return status;
    }

    public CommandException? GetInProgressError(ReleaseStatus status)
    {
        if (status.Release == 0)
            return null;
        bool needsResume = status.Phase is ReleasePhase.Paused or ReleasePhase.Interrupted;
        string remedy = needsResume
            ? $"it has stopped: continue it with `{FormatCommand("resume")}`"
            : $"wait for it with `{FormatCommand("status", "--watch")}`";
        return new ReleaseRaceException(
            ExitCode.Failed, $"release {status.NameOf(status.Release)} of table {name} is still in progress; nothing was changed",
            $"{remedy}, or run `{FormatCommand("abort")}`");
    }

    /// <param name="request">The release or rollback whose changes to list. An empty request lists the draft's unreleased changes.</param>
    public async Task<ReleaseChanges> DiffAsync(ReleaseDiffRequest request, CancellationToken token)
    {
        using RegattaClient client = LongRunningCall.CreateClient(run, DraftDiffTimeout);
        List<ReleaseDiff> pages = [];
        do
        {
            ByteString after = pages is [.., var last] ? last.Changes[^1].Key : ByteString.Empty;
            pages.Add(await client.Releases.DiffAsync(new ReleaseDiffRequest(request) { Table = name, AfterKey = after }, token));
            if (pages[^1].DraftRevision != pages[0].DraftRevision)
                throw DraftChangedError();
            request = new ReleaseDiffRequest(request) { CheckStart = null };
        }
        while (pages[^1].More);

        ValueChange[] changes = [.. pages.SelectMany(static page => page.Changes)];
        return new ReleaseChanges(
            [.. changes.Select(ToChange)], [.. changes.Where(static change => change.HasFailed).Select(ToChange)], pages[0]);

        static KeyDiff ToChange(ValueChange change) =>
            new(change.Key, change.HasBefore ? change.Before : null, change.HasAfter ? change.After : null);
    }

    /// <summary>Asks whether a release could start after these writes to the draft. Changes nothing.</summary>
    public async Task<ReleasePreflight> PreflightAsync(IEnumerable<KeyDiff> writes, bool isDryRun, CancellationToken token)
    {
        using RegattaClient client = LongRunningCall.CreateClient(run, DraftDiffTimeout);
        ReleaseDiffRequest request = new() { Table = name, Limit = 1, CheckStart = new(), DraftWrites = { writes.Select(ToWrite) } };
        ReleaseDiff answer = await client.Releases.DiffAsync(request, token);
        return new ReleasePreflight(answer, request.CheckStart, isDryRun);

        static ValueChange ToWrite(KeyDiff write) =>
            write.NewValue is null ? new() { Key = write.Key } : new() { Key = write.Key, After = write.NewValue };
    }

    public ReleaseRaceException DraftChangedError() =>
        new(ExitCode.Failed, $"{DraftTableName} changed while it was being read", "run the command again");

    /// <returns>False for a dry run.</returns>
    public Task<bool> ShowAndConfirmAsync(
        ConfirmationPrompt confirmation, ReleaseStatus status, IReadOnlyList<KeyDiff> changes, IEnumerable<string> notes, bool prompt,
        CancellationToken token)
    {
        KeyDiffReport report = new(run, RootFolder, changes);
        string[] plan =
        [
            $"table {name}: {report.ChangeCountsText}",
            "rings: " + string.Join(", then ", status.Plan.Rings.Select(static ring => ring.Name)),
            .. status.Hotfixes.Select(static fix => fix.Key).Intersect(changes.Select(static change => change.Key))
                .Select(key => $"warning: this replaces the lifted hotfix of {RootFolder.FormatKey(key)}"),
            .. notes,
        ];
        return report.ConfirmAsync(confirmation, plan, prompt, token);
    }

    public async Task<ReleaseStatus> StartReleaseAsync(StartReleaseRequest request, CancellationToken token)
    {
        using RegattaClient client = LongRunningCall.CreateClient(run, DraftDiffTimeout);
        return await client.Releases.StartAsync(new StartReleaseRequest(request) { Table = name }, token);
    }

    public Task PrintAsync(ReleaseStatus status)
    {
        ReleaseStatusView view = new(status, this, run.Context.Clock.GetUtcNow());
        return run.GetFormat(OutputFormat.Table) switch
        {
            OutputFormat.Table => run.Context.PrintAsync(view.WriteScreen),
            OutputFormat.Simple => run.PrintFieldsAsync(view.Fields),
            _ => run.PrintFieldsAsync(view.JsonFields),
        };
    }
}
