using System.CommandLine;
using System.Globalization;
using System.Text.RegularExpressions;
using Google.Protobuf;
using Regatta.Cli.Commands.Releases;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Core.Admission;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using StatusCode = Grpc.Core.StatusCode;

namespace Regatta.Cli.Commands.Files;

/// <summary><c>regatta apply</c>: makes keys match files, in one revision.</summary>
internal static partial class ApplyCommand
{
    private const string PlanAgain = "run the command again to see a new plan";

    public static Command Create(CommonOptions common)
    {
        Positional<string> path = new("PATH",
            "A directory with one file per key, or a YAML or JSON file with many keys. Skips .git, .env and what .regattaignore lists.");
        Flag prune = new("--prune", "Also delete the keys under the prefix that PATH does not define. Keeps leased and ignored keys.");
        Flag noValidate = new("--no-validate", "Store the .json, .yaml and .yml files of a directory even if they do not parse.");
        Flag release = new("--release",
            "For a table with staged releases: write to its draft, and start a release. Writes nothing if a release is in progress, "
                + "or if the draft has unreleased changes to other keys.");
        Command command = new("apply",
            "Make keys match files. Shows a plan, asks for confirmation, and writes all changes as one revision. "
                + "Writes nothing if the keys have changed since the plan. With --output, the plan omits values.")
        {
            path, prune, noValidate, release, common.Message,
        };
        Confirmation confirmation = new(command);
        FolderOptions options = new(command, common);
        return common.Runs(command, async (run, token) =>
        {
            // With an explicit session, the write fails if the table is replaced after the plan. Compares alone could still hold.
            Session session = Session.Begin();
            using RegattaClient client = new(run.Connection with { Session = session });
            StagedTable staged = StagedTable.OfDraft(run) ?? new(run, run.Table);
            ReleaseStatus? status = run.Get(release) ? await staged.RequireIdleAsync(token) : null;
            KeyFolder folder = options.Folder(run) with { Table = ByteString.CopyFromUtf8(status is null ? run.Table : staged.Draft) };
            // A lagging site could report "no changes" by mistake, and no write would follow to detect that.
            FilePlan plan = await FilePlan.CreateAsync(client, run.Get(path), folder, run.Get(prune), Consistency.Global, token);
            ThrowIfUnsafe(plan, run.Get(path));
            if (!run.Get(noValidate) && Directory.Exists(run.Get(path)))
                ThrowIfMalformed(plan, run.Get(path));
            ApplyTransaction transaction = new(plan.Seen, plan.SourceKeys, plan.Changes, run.Get(prune));
            if (ExceedsDefaultLimits(plan, transaction))
                plan.Notes.Add($"warning: this change ({Size(plan, transaction)}) is too large for nodes with the default limits");
            await (status is null
                ? ApplyAsync()
                : new FileRelease(run, staged, plan, run.Get(prune)).RunAsync(confirmation, status, CommitAsync, token));

            async Task ApplyAsync()
            {
                ChangeReport report = new(run, folder, plan.Changes);
                bool hasChanges = plan.Changes.Length > 0;
                if (!await report.ConfirmAsync(confirmation, [.. plan.Notes, $"{plan.Seen}: {report.Summary}"], ask: hasChanges, token))
                    return;
                ulong revision = await CommitAsync();
                await report.PrintResultAsync(revision);
                if (hasChanges)
                    await SuggestUndoAsync(run, client, revision, token);
            }

            async Task<ulong> CommitAsync()
            {
                string planned = session.Token;
                try
                {
                    return plan.Changes.Length > 0 ? await WriteAsync(client, folder, transaction, token) : plan.Seen.Revision;
                }
                catch (RegattaException e) when (Explain(e, plan, transaction, sessionWasReset: session.Token != planned) is { } explained)
                {
                    throw explained;
                }
            }
        });
    }

    private static void ThrowIfUnsafe(FilePlan plan, string path)
    {
        if (plan.SourceKeys.FirstOrDefault(key => plan.Seen.Pairs.GetValueOrDefault(key) is { Lease: not 0 }) is { } leased)
        {
            throw new CommandException(ExitCode.Failed, $"key {plan.Seen.Folder.Describe(leased)} has a lease; nothing was written",
                $"a running program may own it: remove it from {path}, or delete the key first");
        }
    }

    private static void ThrowIfMalformed(FilePlan plan, string directory)
    {
        List<string> templates = [];
        foreach (Change change in plan.Changes)
        {
            string file = Path.Join(directory, change.Key.ToStringUtf8());
            if (change.New is not { } content || FileSyntax.Problem(file, content) is not { } problem)
                continue;
            if (!FileSyntax.IsTemplate(file, content))
                throw CommandException.Usage($"{FileTree.Printable(problem)}; nothing was written", "fix the file, or add --no-validate");
            templates.Add(plan.Seen.Folder.Describe(change.Key));
        }

        if (templates.Count > 0)
            plan.Notes.Add("warning: storing templates that are not valid YAML: " + FilePlan.ListSome(templates));
    }

    private static async Task SuggestUndoAsync(Invocation run, RegattaClient client, ulong revision, CancellationToken token)
    {
        string? leaderSite = null;
        try
        {
            leaderSite = run.Hints.ToLeaderSite(await client.Site.SitesAsync(token));
        }
        catch (Exception e) when (e is RegattaException or CommandException or OperationCanceledException)
        {
            // The write has succeeded, so the command must not fail.
        }

        await run.Context.Error.WriteLineAsync("to undo this and all later changes to the table: "
            + $"regatta table revert {ConnectionHints.Quoted(run.Table)} --to {revision - 1}{leaderSite ?? run.Hints.Here}");
        if (StagedTable.OfDraft(run) is { } staged)
            await run.Context.Error.WriteLineAsync($"readers of {staged.Name} see no change until you run: {staged.Command("start")}");
    }

    private static async Task<ulong> WriteAsync(
        RegattaClient client, KeyFolder folder, ApplyTransaction transaction, CancellationToken token)
    {
        if (transaction.MissesDeletions)
            await ThrowOnConflictsAsync();
        TxnResponse reply = await client.Kv.TxnAsync(transaction.Request, token);
        if (ApplyTransaction.WasApplied(reply))
            return reply.Header.Revision;
        await ThrowOnConflictsAsync();
        throw Conflict("a key");

        async Task ThrowOnConflictsAsync()
        {
            ByteString[] keys = transaction.Conflicts(await FolderState.ReadAsync(client, folder, Consistency.Global, token));
            if (keys.Length > 0)
                throw Conflict(FilePlan.ListSome([.. keys.Select(folder.Describe)]));
        }
    }

    private static CommandException Conflict(string keys) =>
        new(ExitCode.Failed, $"{keys} changed after the plan was made; nothing was written", PlanAgain);

    /// <summary>Only a warning: the limits are options of the nodes, which have the last word.</summary>
    private static bool ExceedsDefaultLimits(FilePlan plan, ApplyTransaction transaction) =>
        plan.Changes.Length > Limits.Default.TxnOperations || transaction.Request.CalculateSize() > Limits.Default.RequestBytes
        || plan.Changes.Any(static change => change.New?.Length > Limits.Default.ValueBytes);

    private static string Size(FilePlan plan, ApplyTransaction transaction) =>
        $"{KeyCount.Of(plan.Changes.Length)}, {transaction.Request.CalculateSize()} bytes";

    /// <returns>Null if the error needs no translation.</returns>
    private static CommandException? Explain(RegattaException e, FilePlan plan, ApplyTransaction transaction, bool sessionWasReset)
    {
        const string Split = "apply one subdirectory at a time with --prefix";
        return e switch
        {
            // Even if the transaction is known to have run, its compares may have failed.
            { Kind: FailureKind.OutcomeUnknown or FailureKind.Applied } => new CommandException(
                ExitCode.OutcomeUnknown, e.Message, "either all changes were written or none; it is safe to run the command again"),
            { Kind: not FailureKind.Refused } => null,
            _ when OversizedOperation().Match(e.Message) is { Success: true } match => new CommandException(
                ExitCode.Failed,
                $"{plan.Seen.Folder.Describe(plan.Changes[int.Parse(match.Groups["index"].Value, CultureInfo.InvariantCulture)].Key)}: "
                    + $"the {match.Groups["problem"]}; nothing was written",
                $"make it smaller, or raise limits.max-{match.Groups["part"]}-bytes on the nodes"),
            _ when Says("uses staged releases") => new CommandException(
                ExitCode.Failed, e.Message, "nothing was written; add --release to do both in one step"),
            _ when Says("compares or operations") => TooLarge($"{Split}, or raise limits.max-txn-operations on the nodes"),
            _ when Says("message exceeds") => TooLarge($"{Split}, or raise limits.max-request-bytes on the nodes"),
            _ when Says("compares and ranges read") => TooLarge($"there is too much under the prefix to check for conflicts; {Split}"),
            { Status: StatusCode.FailedPrecondition } when sessionWasReset => new CommandException(
                ExitCode.Failed, "the table was replaced or recovered after the plan was made; nothing was written", PlanAgain),
            _ => null,
        };

        bool Says(string text) => e.Message.Contains(text, StringComparison.Ordinal);

        CommandException TooLarge(string hint) =>
            new(ExitCode.Failed, $"the change ({Size(plan, transaction)}) is too large for one revision; nothing was written", hint);
    }

    [GeneratedRegex(@"(success|failure)\[(?<index>\d+)\]\.(?<problem>(?<part>key|value) has .*)")]
    private static partial Regex OversizedOperation();
}
