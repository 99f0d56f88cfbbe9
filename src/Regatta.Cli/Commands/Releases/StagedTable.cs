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
/// <param name="Failed">The changes that were also part of an earlier release that was aborted or rolled back.</param>
/// <param name="Summary">The first page, which has the fields that describe the whole diff.</param>
internal sealed record ReleaseChanges(IReadOnlyList<Change> Changes, IReadOnlyList<Change> Failed, ReleaseDiff Summary)
{
    public IEnumerable<string> Notes => Summary.Warnings.Select(static text => "warning: " + text)
        .Concat(Summary.Violations.Select(static text => "guard violated: " + text)).Select(FileTree.Printable);
}

/// <summary>
/// Helpers for commands that work on a staged table. They call the release API and build commands to suggest to the user.
/// </summary>
internal sealed class StagedTable(Invocation run, string name)
{
    private const string DraftSuffix = "@draft";

    /// <summary>A long timeout, because the server reads the whole table and its draft to compare them.</summary>
    private static readonly TimeSpan CompareTimeout = TimeSpan.FromMinutes(1);

    public string Name => name;

    public string Draft => name + DraftSuffix;

    public KeyFolder Keys => new(ByteString.CopyFromUtf8(name), ByteString.Empty);

    public string ResetDraftCommand =>
        $"regatta table revert {UntrustedText.Quoted(Draft)} --like {UntrustedText.Quoted(name)}{run.Hints.Here}";

    public static Positional<string> MakeArgument() => new("TABLE", "Name of the table, without @draft.");

    /// <summary>Returns the staged table if --table names its draft (TABLE@draft), and null otherwise.</summary>
    public static StagedTable? OfDraft(Invocation run) =>
        run.Table.EndsWith(DraftSuffix, StringComparison.Ordinal) ? new(run, run.Table[..^DraftSuffix.Length]) : null;

    /// <summary>Builds a <c>regatta release</c> command line for this table that the user can copy and run.</summary>
    public string Command(string verb, params string[] options) =>
        string.Join(' ', ["regatta release", verb, .. options.Prepend(name).Select(UntrustedText.Quoted)]) + run.Hints.Here;

    public Task<ReleaseStatus> StatusAsync(CancellationToken token) =>
        run.Client.Releases.StatusAsync(new ReleaseStatusRequest { Table = name }, token);

    /// <exception cref="CommandException">A release is in progress.</exception>
    public async Task<ReleaseStatus> RequireIdleAsync(CancellationToken token)
    {
        ReleaseStatus status = await StatusAsync(token);
        return Busy(status) is { } error ? throw error : status;
    }

    /// <summary>Returns the error to report if a release is in progress, and null otherwise.</summary>
    public CommandException? Busy(ReleaseStatus status) => status.Release == 0 ? null : new CommandException(
        ExitCode.Failed, $"release {status.Release} of table {name} is still in progress; nothing was changed",
        $"wait for it with `{Command("status", "--watch")}`, or run `{Command("abort")}`");

    /// <param name="subject">The release or rollback whose changes to list. An empty request lists the draft's unreleased changes.</param>
    public async Task<ReleaseChanges> DiffAsync(ReleaseDiffRequest subject, CancellationToken token)
    {
        using RegattaClient client = PatientClient.Of(run, CompareTimeout);
        List<ReleaseDiff> pages = [];
        do
        {
            ByteString after = pages is [.., var last] ? last.Changes[^1].Key : ByteString.Empty;
            pages.Add(await client.Releases.DiffAsync(new ReleaseDiffRequest(subject) { Table = name, AfterKey = after }, token));
            if (pages[^1].DraftRevision != pages[0].DraftRevision)
                throw DraftIsChanging();
        }
        while (pages[^1].More);

        ValueChange[] all = [.. pages.SelectMany(static page => page.Changes)];
        return new ReleaseChanges([.. all.Select(Read)], [.. all.Where(static one => one.HasFailed).Select(Read)], pages[0]);

        static Change Read(ValueChange one) => new(one.Key, one.HasBefore ? one.Before : null, one.HasAfter ? one.After : null);
    }

    public CommandException DraftIsChanging() => new(ExitCode.Failed, $"{Draft} changed while it was being read", "run the command again");

    /// <summary>Shows a release that is about to start, and asks for confirmation if <paramref name="ask"/> is set.</summary>
    /// <returns>False for a dry run.</returns>
    public Task<bool> ReviewAsync(
        Confirmation confirmation, ReleaseStatus status, IReadOnlyList<Change> changes, IEnumerable<string> notes, bool ask,
        CancellationToken token)
    {
        ChangeReport report = new(run, Keys, changes);
        string[] plan =
        [
            $"table {name}: {report.Summary}",
            "rings: " + string.Join(", then ", status.Plan.Rings.Select(static ring => ring.Name)),
            .. status.Hotfixes.Select(static fix => fix.Key).Intersect(changes.Select(static change => change.Key))
                .Select(key => $"warning: this replaces the lifted hotfix of {Keys.Describe(key)}"),
            .. notes,
        ];
        return report.ConfirmAsync(confirmation, plan, ask, token);
    }

    public async Task<ReleaseStatus> StartAsync(StartReleaseRequest request, CancellationToken token)
    {
        using RegattaClient client = PatientClient.Of(run, CompareTimeout);
        return await client.Releases.StartAsync(new StartReleaseRequest(request) { Table = name }, token);
    }

    public Task PrintAsync(ReleaseStatus status)
    {
        ReleaseView view = new(status, this, run.Context.Clock.GetUtcNow());
        return run.Format(OutputFormat.Table) switch
        {
            OutputFormat.Table => run.Context.PrintAsync(view.WriteScreen),
            OutputFormat.Simple => run.PrintFieldsAsync(view.Fields),
            _ => run.PrintFieldsAsync(view.Document),
        };
    }
}
