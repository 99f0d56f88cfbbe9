using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Cli.SignIn;
using Regatta.Client;
using Regatta.Protocol.V1;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;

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
        DiffPrinter printer = new(run, folder);
        string compared = run.Get(_path) is { } path
            ? await CompareFilesAsync(run, folder, path, reading.Request(run, Consistency.Global), printer, token)
            : await CompareStatesAsync(run, folder, reading.Request(run, Consistency.Site), printer, token);
        if (!printer.HasChanges)
            return ExitCode.Ok;
        await run.Context.Error.WriteLineAsync($"{compared}: {printer.Summary}");
        return ExitCode.Failed;
    }

    private async Task<string> CompareFilesAsync(
        Invocation run, KeyFolder folder, string path, RangeRequest read, DiffPrinter printer, CancellationToken token)
    {
        List<string> notes = [];
        (Dictionary<ByteString, ByteString> source, Func<ByteString, bool> ignores) = FilePlan.ReadFiles(path, folder, notes, token);
        IAsyncEnumerable<KeyValue> files = source.OrderBy(static file => file.Key, Change.KeyOrder)
            .Select(file => new KeyValue { Key = folder.FullKey(file.Key), Value = file.Value }).ToAsyncEnumerable();
        SkippedKeys skipped = new(folder, ignores) { Source = run.Get(_prune) ? null : (path, source.ContainsKey) };
        await using FolderReader stored = new(LongCall.ForSteps(run), folder, token);
        await stored.OpenAsync(read);
        await printer.PrintAsync(
            FolderComparison.MergeAsync(folder, stored.ReadAsync().Where(skipped.Admit), files, token), () => stored.Count, token);
        foreach (string note in notes.Concat(skipped.Notes()))
            run.Warn(note);
        return $"from {stored} to {path}";
    }

    private async Task<string> CompareStatesAsync(
        Invocation run, KeyFolder folder, RangeRequest read, DiffPrinter printer, CancellationToken token)
    {
        ClientOptions connection = LongCall.ForSteps(run) with { Session = run.Connection.Session ?? Session.Begin() };
        // Read the --to-endpoints site in a separate session. In a shared session, it would wait to catch up with the first site instead of
        // returning its current data.
        ClientOptions other = run.Get(_toEndpoints) is { } endpoints ? OtherConnection(run, endpoints) : connection;
        KeyFolder otherFolder = folder with { Table = ByteString.CopyFromUtf8(run.Get(_toTable) ?? run.Table) };
        // Revisions are per table, so --min-revision does not apply to another table.
        RangeRequest otherRead = otherFolder == folder ? read : new(read) { MinRevision = 0 };
        RangeRequest pastRead = new() { Consistency = Consistency.Site };
        (ulong? fromRevision, ulong? toRevision) = (run.Get(_fromRevision), run.Get(_toRevision));
        await using FolderReader from = new(connection, folder, token);
        await using FolderReader to = new(other, otherFolder, token);
        await from.OpenAsync(fromRevision is null ? read : pastRead);
        await to.OpenAsync(toRevision is null ? otherRead : pastRead);
        await RewindAsync(run, from, fromRevision);
        await RewindAsync(run, to, toRevision);
        if (!folder.Prefix.IsEmpty && !from.HasKeys && !to.HasKeys)
            throw folder.HasNoKeys("compare");

        bool isOneTable = run.Get(_toEndpoints) is null && otherFolder == folder;
        if (isOneTable && fromRevision is null)
            from.Advance(to.Latest);
        if (isOneTable && toRevision is null)
            to.Advance(from.Latest);
        IAsyncEnumerable<Change> changes = isOneTable && from.Latest == to.Latest
            ? FolderComparison.OfRevisions(folder, from, to).ToAsyncEnumerable()
            : FolderComparison.MergeAsync(folder, from.ReadAsync(), to.ReadAsync(), token);
        await printer.PrintAsync(changes, () => Math.Max(from.Count, to.Count), token);
        return $"from {from} to {to}";
    }

    private static async Task RewindAsync(Invocation run, FolderReader reader, ulong? revision)
    {
        if (revision is not null && await reader.RewindAsync(revision.Value) is > 0 and var skipped)
            run.Warn($"ignoring the history of {KeyCount.Of((long)skipped)} with a lease, now or at revision {revision}");
    }

    private static ClientOptions OtherConnection(Invocation run, string endpoints)
    {
        try
        {
            ClientOptions other =
                LongCall.ForSteps(run) with { Endpoints = ClientOptions.Of(endpoints).Endpoints, Session = Session.Begin() };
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
