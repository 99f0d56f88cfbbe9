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

internal sealed class DiffCommand
{
    private readonly Positional<string?> _pathArgument =
        new("PATH", "A directory, or a YAML or JSON file, as for `regatta apply`.") { Arity = ArgumentArity.ZeroOrOne };

    private readonly Flag _pruneFlag = new("--prune", "Also report the keys under the prefix that PATH does not define.");
    private readonly ValueOption<ulong?> _fromRevisionOption =
        new("--from-revision", "REVISION", "Compare from this revision. Default: latest.");
    private readonly ValueOption<ulong?> _toRevisionOption = new("--to-revision", "REVISION", "Compare to this revision. Default: latest.");
    private readonly ValueOption<string?> _toTableOption = new("--to-table", "TABLE", "Compare to this table.");

    private readonly ValueOption<string?> _toEndpointsOption = new(
        "--to-endpoints", "HOST:PORT,...", "Compare to the site with these nodes, using the same credentials.");

    public static Command Create(CommonCliOptions common) => new DiffCommand().Build(common);

    private Command Build(CommonCliOptions common)
    {
        Command command = new("diff",
            "Show what `regatta apply PATH` would change, or compare two revisions, tables or sites. Ignores keys with a lease. "
                + "Exits with 0 if nothing differs, 1 if something does, and a higher code on errors. With --output, lists only the keys.")
        {
            _pathArgument, _pruneFlag, _fromRevisionOption, _toRevisionOption, _toTableOption, _toEndpointsOption,
        };
        ReadConsistencyOptions readOptions = new(command, common, "global with PATH, otherwise site");
        KeyPrefixOptions options = new(command, common);
        Option[] stateOptions = [_fromRevisionOption, _toRevisionOption, _toTableOption, _toEndpointsOption];
        command.Validators.Add(result =>
        {
            if (result.GetResult(_pathArgument) is { Tokens.Count: > 0 }
                == stateOptions.Any(option => result.GetResult(option) is not null))
                result.AddError("specify either PATH, or any of " + string.Join(", ", stateOptions.Select(static option => option.Name)));
            // A past revision is reconstructed from the current keys and the changelog. Both must be read from the same site, so the reads
            // must not be forwarded.
            if (result.GetValue(common.ForwardReadsFlag)
                && (result.GetResult(_fromRevisionOption) ?? result.GetResult(_toRevisionOption)) is not null)
                result.AddError("--forward cannot be combined with --from-revision or --to-revision");
        });
        return common.SetAction(command, async (run, token) =>
        {
            try
            {
                return await RunAsync(run, options.GetFolder(run), readOptions, token);
            }
            // As in diff(1), exit code 1 means that differences were found, so report errors with the usage exit code instead.
            catch (Exception e) when (CliErrorPrinter.Describe(e, token) is (ExitCode.Failed, string message, string hint))
            {
                throw CommandException.UsageError(message, hint);
            }
        });
    }

    private async Task<int> RunAsync(CommandInvocation run, KeyFolder folder, ReadConsistencyOptions readOptions, CancellationToken token)
    {
        DiffPrinter printer = new(run, folder);
        string description;
        if (run.Get(_pathArgument) is { } path)
            description = await CompareFilesAsync(run, folder, path, readOptions.CreateRequest(run, Consistency.Global), printer, token);
        else
            description = await CompareStatesAsync(run, folder, readOptions.CreateRequest(run, Consistency.Site), printer, token);

        if (!printer.HasChanges)
            return ExitCode.Ok;
        run.Context.StandardError.WriteLine($"{description}: {printer.ChangeCountsText}");
        return ExitCode.Failed;
    }

    private async Task<string> CompareFilesAsync(
        CommandInvocation run, KeyFolder folder, string path, RangeRequest read, DiffPrinter printer, CancellationToken token)
    {
        List<string> notes = [];
        (Dictionary<ByteString, ByteString> source, Func<ByteString, bool> isIgnored) = FileApplyPlan.ReadFiles(path, folder, notes, token);
        IAsyncEnumerable<KeyValue> files = source.OrderBy(static file => file.Key, KeyDiff.KeyComparer)
            .Select(file => new KeyValue { Key = folder.FullKey(file.Key), Value = file.Value }).ToAsyncEnumerable();
        FileDiffKeyFilter filter = new(folder, isIgnored) { DefiningSource = run.Get(_pruneFlag) ? null : (path, source.ContainsKey) };
        await using KeyFolderReader reader = new(run.Context, LongRunningCall.WithStepTimeout(run), folder, token);
        await reader.OpenAsync(read);
        await printer.PrintAsync(
            KeyFolderDiff.DiffSortedKeysAsync(folder, reader.ReadAsync().Where(filter.TryInclude), files, token), () => reader.KeysRead,
            token);
        foreach (string note in notes.Concat(filter.DescribeSkippedKeys()))
            run.Warn(note);
        return $"from {reader} to {path}";
    }

    private async Task<string> CompareStatesAsync(
        CommandInvocation run, KeyFolder folder, RangeRequest read, DiffPrinter printer, CancellationToken token)
    {
        ClientOptions connection = LongRunningCall.WithStepTimeout(run) with { Session = run.ConnectionOptions.Session ?? Session.Begin() };
        // Read the --to-endpoints site in a separate session. In a shared session, it would wait to catch up with the first site instead of
        // returning its current data.
        ClientOptions targetOptions = run.Get(_toEndpointsOption) is { } endpoints ? CreateTargetClientOptions(run, endpoints) : connection;
        KeyFolder targetFolder = folder with { Table = ByteString.CopyFromUtf8(run.Get(_toTableOption) ?? run.Table) };
        // Revisions are per table, so --min-revision does not apply to another table.
        RangeRequest targetRead = targetFolder == folder ? read : new(read) { MinRevision = 0 };
        RangeRequest pastRead = new() { Consistency = Consistency.Site };
        (ulong? fromRevision, ulong? toRevision) = (run.Get(_fromRevisionOption), run.Get(_toRevisionOption));
        await using KeyFolderReader from = new(run.Context, connection, folder, token);
        await using KeyFolderReader to = new(run.Context, targetOptions, targetFolder, token);
        await from.OpenAsync(fromRevision is null ? read : pastRead);
        await to.OpenAsync(toRevision is null ? targetRead : pastRead);
        await RewindToRevisionAsync(run, from, fromRevision);
        await RewindToRevisionAsync(run, to, toRevision);
        if (!folder.Prefix.IsEmpty && !from.MayHaveKeys && !to.MayHaveKeys)
            throw folder.NoKeysError("compare");

        bool isSameTable = run.Get(_toEndpointsOption) is null && targetFolder == folder;
        if (isSameTable && fromRevision is null)
            from.AdvanceToRevision(to.LatestRevision);
        if (isSameTable && toRevision is null)
            to.AdvanceToRevision(from.LatestRevision);
        bool needsOnlyHistory = isSameTable && from.LatestRevision == to.LatestRevision;
        if (needsOnlyHistory)
            await Task.WhenAll(from.CloseStreamAsync(), to.CloseStreamAsync());
        IAsyncEnumerable<KeyDiff> changes = needsOnlyHistory
            ? KeyFolderDiff.DiffRevisions(folder, from, to).ToAsyncEnumerable()
            : KeyFolderDiff.DiffSortedKeysAsync(folder, from.ReadAsync(), to.ReadAsync(), token);
        await printer.PrintAsync(changes, () => Math.Max(from.KeysRead, to.KeysRead), token);
        return $"from {from} to {to}";
    }

    private static async Task RewindToRevisionAsync(CommandInvocation run, KeyFolderReader reader, ulong? revision)
    {
        if (revision is not null && await reader.RewindToRevisionAsync(revision.Value) is > 0 and var skippedCount)
            run.Warn($"ignoring the history of {AffectedKeyCount.Format((long)skippedCount)} with a lease, now or at revision {revision}");
    }

    private static ClientOptions CreateTargetClientOptions(CommandInvocation run, string endpoints)
    {
        try
        {
            ClientOptions targetOptions =
                LongRunningCall.WithStepTimeout(run) with { Endpoints = ClientOptions.Of(endpoints).Endpoints, Session = Session.Begin() };
            if (targetOptions.Token.Length > 0)
                PlaintextCheck.ThrowIfExposed(targetOptions, "token", "--to-endpoints", "--cacert");
            if (run.IdTokenProvider is null
                || new SignInFile(run.Context).Read()
                    .Exists(saved => saved.IsValidFor(run.ConnectionOptions) && saved.IsValidFor(targetOptions)))
                return targetOptions;
            throw CommandException.UsageError(
                $"you have not signed in at {endpoints} with the same account; "
                    + "comparing two sites needs one sign-in that is valid at both",
                $"run `regatta login --endpoints {endpoints}`, or use a token or client certificate that both sites accept");
        }
        catch (FormatException e)
        {
            throw CommandException.UsageError("--to-endpoints: " + e.Message);
        }
    }
}
