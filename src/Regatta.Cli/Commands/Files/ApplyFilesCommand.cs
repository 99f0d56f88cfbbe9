using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Commands.Administration;
using Regatta.Cli.Commands.Releases;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Security;
using StatusCode = Grpc.Core.StatusCode;

namespace Regatta.Cli.Commands.Files;

internal static class ApplyFilesCommand
{
    private const string RerunHint = "run the command again to see a new plan";

    public static Command Create(CommonCliOptions common)
    {
        Positional<string> path = new("PATH",
            "A directory with one file per key, or a YAML or JSON file with many keys. Skips .git, .env, and what .gitignore or "
                + ".regattaignore lists.");
        Flag prune = new("--prune", "Also delete the keys under the prefix that PATH does not define. Keeps leased and ignored keys.");
        Flag noValidate = new("--no-validate", "Store the .json, .jsonc, .yaml and .yml files of a directory even if they do not parse.");
        Flag lenientJson = new("--lenient-json", "Allow comments, trailing commas and a byte order mark in .json files, as in .jsonc.");
        Flag release = new("--release",
            "For a table with staged releases: write to its draft, and start a release. Writes nothing if the release is refused, "
                + "or if the draft has unreleased changes to other keys.");
        Flag wait = new("--wait",
            "With --release: wait for a release in progress first, and then follow this one. Exits with 0 when it completes or if there "
                + "is nothing to release, 1 if it is aborted, or 8 if it is stuck.");
        Flag admin = new("--admin",
            "PATH is a YAML file of tables, access rules and quotas, as from `export --admin`: make the site match it, instead of keys. "
                + "--prune then removes what the file lacks. Asks for confirmation only before it deletes a table.");
        Command command = new("apply",
            "Make keys match files. Shows a plan, asks for confirmation, and writes all changes as one revision. "
                + "Writes nothing if the keys have changed since the plan.")
        {
            path, prune, noValidate, lenientJson, release, wait, admin, common.WriteMessageOption, common.ShowValuesFlag,
        };
        ConfirmationPrompt confirmation = new(command);
        KeyPrefixOptions options = new(command, common);
        return common.SetAction(command, async (run, token) =>
        {
            if (run.Get(admin))
            {
                options.ThrowIfUsedWith(
                    run, admin, [noValidate, lenientJson, release, wait, common.WriteMessageOption, common.ShowValuesFlag]);
                await AdminApply.RunAsync(run, run.Get(path), run.Get(prune), confirmation, token);
                return;
            }

            TableReleaseClient stagedTable = TableReleaseClient.FindIfTableIsDraft(run) ?? new(run, run.Table);
            if (run.Get(wait) && !run.Get(release))
                throw CommandException.UsageError("--wait needs --release, because it waits for the release to finish");
            if (run.Get(wait))
            {
                ReleaseQueue queue = new(run, stagedTable);
                await queue.RunAsync(idleStatus => PlanAndApplyAsync(run, stagedTable, idleStatus, queue, token), token);
                return;
            }

            ReleaseStatus? status = null;
            if (run.Get(release))
                status = await stagedTable.RequireNoActiveReleaseAsync(token);
            await PlanAndApplyAsync(run, stagedTable, status, queue: null, token);
        });

        async Task PlanAndApplyAsync(
            CommandInvocation run, TableReleaseClient stagedTable, ReleaseStatus? status, ReleaseQueue? queue, CancellationToken token)
        {
            // Use one session for the read and the write, so that the write fails if the table is replaced in between. The transaction's
            // compares are not enough, because they could also succeed on the new table.
            Session session = Session.Begin();
            using RegattaClient client = new(run.ConnectionOptions with { Session = session });
            KeyFolder folder =
                options.GetFolder(run) with { Table = ByteString.CopyFromUtf8(status is null ? run.Table : stagedTable.DraftTableName) };
            // Use a global read. A stale read could wrongly report "no changes", and that mistake would go unnoticed because no transaction
            // would be sent.
            RangeRequest read = new() { Consistency = Consistency.Global };
            FileApplyPlan plan = await FileApplyPlan.CreateAsync(client, run.Get(path), folder, run.Get(prune), read, token);
            ThrowIfKeyIsLeased(plan, run.Get(path));
            ApplyAsRelease? fileRelease = null;
            if (status is not null)
                fileRelease = await ApplyAsRelease.PlanAsync(run, stagedTable, plan, run.Get(prune), token);
            plan = fileRelease?.Plan ?? plan;
            if (!run.Get(noValidate))
                ThrowIfMalformed(plan, fileRelease?.ChangedFiles ?? plan.Changes, run.Get(path), run.Get(lenientJson));
            FileApplyTxnBuilder transaction = new(plan.BaseState, plan.Changes);
            ApplyTxnSizeCheck sizeCheck = new(plan, transaction);
            await sizeCheck.ThrowIfTooLargeAsync(client, token);
            await (fileRelease?.RunAsync(client, confirmation, status!, CommitAsync, queue, token) ?? ApplyAsync());
            if (confirmation.IsDryRun(run) && plan.Changes.Length > 0)
                await CheckWriteAsync(run, transaction, sizeCheck, token);

            async Task ApplyAsync()
            {
                KeyDiffReport report = new(run, folder, plan.Changes);
                bool hasChanges = plan.Changes.Length > 0;
                // Applying files directly to a staged table is an error. Normally the server rejects the write, but we send no write if
                // nothing has changed, so check here. Reporting "no changes" would be misleading, because other sites may be on a different
                // release.
                if (!hasChanges && run.Table == stagedTable.TableName && await run.IsStagedAsync(run.Table, token))
                    throw new CommandException(
                        ExitCode.Failed,
                        $"cannot apply files directly to table {run.Table}, because it uses staged releases",
                        "add --release to write the files to the draft and start a release");
                if (!await report.ConfirmAsync(
                    confirmation, [.. plan.UserNotices, $"{plan.BaseState}: {report.ChangeCountsText}"], prompt: hasChanges, token))
                    return;
                ulong revision = await CommitAsync();
                await report.PrintResultAsync(revision);
                if (hasChanges)
                    await SuggestUndoAsync(run, client, revision, token);
            }

            async Task<ulong> CommitAsync()
            {
                string planToken = session.Token;
                try
                {
                    if (plan.Changes.Length > 0)
                        return await WriteAsync(client, folder, transaction, token);
                    return plan.BaseState.Revision;
                }
                catch (RegattaException e) when (TranslateError(e, sizeCheck, sessionWasReset: session.Token != planToken) is { } error)
                {
                    throw error;
                }
            }
        }
    }

    private static async Task CheckWriteAsync(
        CommandInvocation run, FileApplyTxnBuilder transaction, ApplyTxnSizeCheck sizeCheck, CancellationToken token)
    {
        try
        {
            await run.CheckAsync(client => client.Kv.TxnAsync(transaction.Request, token));
        }
        // A pull request must be checked without the power to write.
        catch (RegattaException e) when (e.Status == StatusCode.PermissionDenied)
        {
            run.Warn($"the real run would be refused: {e.Message}", "so the write itself, such as its quota, was not checked");
        }
        catch (RegattaException e) when (TranslateError(e, sizeCheck, sessionWasReset: false) is { } error)
        {
            throw error;
        }
    }

    private static void ThrowIfKeyIsLeased(FileApplyPlan plan, string path)
    {
        if (plan.SourceKeys.FirstOrDefault(key => plan.BaseState.Pairs.GetValueOrDefault(key) is { Lease: not 0 }) is { } leasedKey)
        {
            throw new CommandException(ExitCode.Failed, $"key {plan.BaseState.Folder.FormatKey(leasedKey)} has a lease, "
                + "and apply does not overwrite such keys; nothing was written",
                $"a running program may own the key: remove the key from {path}, or delete it from the table first");
        }
    }

    /// <param name="changes">What readers will see change. They already have the other values.</param>
    private static void ThrowIfMalformed(FileApplyPlan plan, KeyDiff[] changes, string path, bool lenientJson)
    {
        if (!Directory.Exists(path))
        {
            if (changes.Length == 0)
                return;
            string text = FileArgumentReader.ReadText(path, KeyFolderSnapshot.MaxBytes);
            JsonYamlSyntaxCheck.Validate(path, ByteString.CopyFromUtf8(text), lenientJson);
            return;
        }

        List<string> templates = [];
        foreach (KeyDiff change in changes)
        {
            string file = Path.Join(path, change.Key.ToStringUtf8());
            if (change.NewValue is { } content && !JsonYamlSyntaxCheck.Validate(file, content, lenientJson))
                templates.Add(plan.BaseState.Folder.FormatKey(change.Key));
        }

        if (templates.Count > 0)
            plan.UserNotices.Add("warning: storing templates that are not valid YAML: " + ShortList.Format(templates));
    }

    private static async Task SuggestUndoAsync(CommandInvocation run, RegattaClient client, ulong revision, CancellationToken token)
    {
        string? leaderSite = null;
        try
        {
            leaderSite = run.SuggestedFlags.ForLeaderSite(await client.Site.SitesAsync(token));
        }
        catch (Exception e) when (e is RegattaException or CommandException or OperationCanceledException)
        {
            // Ignore the error. The write has already succeeded, and the leader site's address is needed only for the hint below.
        }

        run.Context.StandardError.WriteLine("to undo this and all later changes to the table: "
            + $"regatta table revert {UntrustedText.ShellQuote(run.Table)} --to "
            + $"{revision - 1}{leaderSite ?? run.SuggestedFlags.CurrentFlagsText}");
        if (TableReleaseClient.FindIfTableIsDraft(run) is { } stagedTable)
            run.Context.StandardError.WriteLine(
                $"readers of {stagedTable.TableName} see no change until you run: {stagedTable.FormatCommand("start")}");
    }

    private static async Task<ulong> WriteAsync(
        RegattaClient client, KeyFolder folder, FileApplyTxnBuilder transaction, CancellationToken token)
    {
        TxnResponse reply = await client.Kv.TxnAsync(transaction.Request, token);
        if (reply.Succeeded)
            return reply.Header.Revision;
        ByteString[] keys = transaction.FindConflicts(await KeyFolderSnapshot.ReadAsync(client, folder, Consistency.Global, token));
        string changedKeys = keys.Length > 0 ? ShortList.Format([.. keys.Select(folder.FormatKey)]) : "a key";
        throw new ReleaseRaceException(ExitCode.Failed,
            $"conflict with another client: {changedKeys} changed after the plan was made; nothing was written",
            $"{RerunHint}; if this keeps happening, use a --prefix that no other client writes to");
    }

    /// <summary>
    /// Converts a failed write into an error with advice for the user. Returns null if the original error should be shown.
    /// </summary>
    private static CommandException? TranslateError(RegattaException e, ApplyTxnSizeCheck sizeCheck, bool sessionWasReset) => e switch
    {
        // FailureKind.Applied tells us that the transaction ran, but not whether its compares succeeded, so its outcome is unknown too.
        { Kind: FailureKind.OutcomeUnknown or FailureKind.Applied } => new CommandException(
            ExitCode.OutcomeUnknown, e.Message, "either all changes were written or none; it is safe to run the command again"),
        { Kind: not FailureKind.Refused } => null,
        _ when sizeCheck.TranslateError(e) is { } tooLarge => tooLarge,
        { Reason: ErrorReasons.TableStaged } => new CommandException(
            ExitCode.Failed, e.Message, "nothing was written; add --release to write the draft and release it in one step"),
        { Status: StatusCode.FailedPrecondition } when sessionWasReset => new CommandException(
            ExitCode.Failed,
            "the table was replaced, or went through disaster recovery, while this command was running; nothing was written", RerunHint),
        _ => null,
    };
}
