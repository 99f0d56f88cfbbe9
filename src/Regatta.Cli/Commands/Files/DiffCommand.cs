using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Cli.SignIn;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Files;

/// <summary><c>regatta diff</c>: compares keys with files, or with another revision, table or site.</summary>
internal sealed class DiffCommand
{
    private readonly Positional<string?> _path =
        new("PATH", "A directory, or a YAML or JSON file, as for `regatta apply`.") { Arity = ArgumentArity.ZeroOrOne };

    private readonly Flag _prune = new("--prune", "Also report the keys under the prefix that PATH does not define.");
    private readonly ValueOption<ulong?> _fromRevision = new("--from-revision", "REVISION", "Compare from this revision. Default: latest.");
    private readonly ValueOption<ulong?> _toRevision = new("--to-revision", "REVISION", "Compare to this revision. Default: latest.");
    private readonly ValueOption<string?> _toTable = new("--to-table", "TABLE", "Compare to this table.");

    private readonly ValueOption<string?> _toEndpoints = new(
        "--to-endpoints", "HOST:PORT,...", "Compare to the site with these nodes, using the same credentials.");

    public static Command Create(CommonOptions common) => new DiffCommand().Define(common);

    private Command Define(CommonOptions common)
    {
        Command command = new("diff",
            "Show what `regatta apply PATH` would change, or compare two revisions, tables or sites. Ignores keys with a lease. "
                + "Exits with 0 if nothing differs, 1 if something does, and a higher code on errors. With --output, lists only the keys.")
        {
            _path, _prune, _fromRevision, _toRevision, _toTable, _toEndpoints,
        };
        ReadOptions reading = new(command, common, "global with PATH, otherwise site");
        FolderOptions options = new(command, common);
        Option[] states = [_fromRevision, _toRevision, _toTable, _toEndpoints];
        command.Validators.Add(result =>
        {
            if (result.GetResult(_path) is { Tokens.Count: > 0 } == states.Any(option => result.GetResult(option) is not null))
                result.AddError("specify either PATH, or any of " + string.Join(", ", states.Select(static option => option.Name)));
            // A past revision is reconstructed from the current keys and the changelog. Both must be read from the same site, so the reads
            // must not be forwarded.
            if (result.GetValue(common.Forward) && (result.GetResult(_fromRevision) ?? result.GetResult(_toRevision)) is not null)
                result.AddError("--forward cannot be combined with --from-revision or --to-revision");
        });
        return common.Runs(command, async (run, token) =>
        {
            try
            {
                return await RunAsync(run, options.Folder(run), reading, token);
            }
            // As in diff(1), exit code 1 means that differences were found, so report errors with the usage exit code instead.
            catch (Exception e) when (ErrorReport.Describe(e, token) is (ExitCode.Failed, string message, string hint))
            {
                throw CommandException.Usage(message, hint);
            }
        });
    }

    private async Task<int> RunAsync(Invocation run, KeyFolder folder, ReadOptions reading, CancellationToken token)
    {
        (Change[] changes, string compared) = run.Get(_path) is { } path
            ? await CompareFilesAsync(run, folder, path, reading.Request(run, Consistency.Global), token)
            : await CompareStatesAsync(run, folder, reading.Request(run, Consistency.Site), token);
        ChangeReport report = new(run, folder, changes);
        await report.PrintAsync();
        if (changes.Length == 0)
            return ExitCode.Ok;
        await run.Context.Error.WriteLineAsync($"{compared}: {report.Summary}");
        return ExitCode.Failed;
    }

    private async Task<(Change[], string)> CompareFilesAsync(
        Invocation run, KeyFolder folder, string path, RangeRequest read, CancellationToken token)
    {
        FilePlan plan = await FilePlan.CreateAsync(run.Client, path, folder, run.Get(_prune), read, token);
        foreach (string note in plan.Notes)
            run.Warn(note);
        return (plan.Changes, $"from {plan.Seen} to {path}");
    }

    private async Task<(Change[], string)> CompareStatesAsync(Invocation run, KeyFolder folder, RangeRequest read, CancellationToken token)
    {
        // Read the --to-endpoints site in a separate session. In a shared session, it would wait to catch up with the first site instead of
        // returning its current data.
        using RegattaClient? other = run.Get(_toEndpoints) is { } endpoints ? new(OtherConnection(run, endpoints)) : null;
        KeyFolder otherFolder = folder with { Table = ByteString.CopyFromUtf8(run.Get(_toTable) ?? run.Table) };
        FolderState from = await ReadAsync(run, run.Client, folder, read, run.Get(_fromRevision), token);
        // Revisions are per table, so --min-revision does not apply to another table.
        RangeRequest otherRead = otherFolder == folder ? read : new(read) { MinRevision = 0 };
        FolderState to = await ReadAsync(run, other ?? run.Client, otherFolder, otherRead, run.Get(_toRevision), token);
        if (!folder.Prefix.IsEmpty && from.Pairs.Count == 0 && to.Pairs.Count == 0)
            throw folder.HasNoKeys("compare");
        return (Change.Between(from.UnleasedValues(), to.UnleasedValues(), prune: true), $"from {from} to {to}");
    }

    private static async Task<FolderState> ReadAsync(
        Invocation run, RegattaClient client, KeyFolder folder, RangeRequest read, ulong? revision, CancellationToken token)
    {
        if (revision is null)
            return await FolderState.ReadAsync(client, folder, read, token);
        (FolderState state, ulong skipped) = await FolderState.ReadPastAsync(client, folder, revision.Value, token);
        if (skipped > 0)
            run.Warn($"ignoring the history of {KeyCount.Of((long)skipped)} with a lease, now or at revision {revision}");
        return state;
    }

    private static ClientOptions OtherConnection(Invocation run, string endpoints)
    {
        try
        {
            ClientOptions other = run.Connection with { Endpoints = ClientOptions.Of(endpoints).Endpoints, Session = null };
            return run.TokenSource is null
                || new SignInFile(run.Context).Read().Exists(saved => saved.Covers(run.Connection) && saved.Covers(other))
                ? other
                : throw CommandException.Usage(
                    $"you have not signed in at {endpoints} with the same account; "
                        + "comparing two sites needs one sign-in that is valid at both",
                    $"run `regatta login --endpoints {endpoints}`, or use a token or client certificate that both sites accept");
        }
        catch (FormatException e)
        {
            throw CommandException.Usage("--to-endpoints: " + e.Message);
        }
    }
}
